package invalid.coord;

import static invalid.coord.Time.SECOND;

import java.util.Arrays;

/** Closes a client in a thread of its own, so that neither work nor the JVM's exit need wait. */
final class Shutdown {
  private static final long HOOK_LIMIT = 30 * SECOND;

  private final Client client;
  private final Thread closer = new Thread(null, this::close, "coord-close", 0, false);
  private final Thread hook = new Thread(null, this::closeAtExit, "coord-exit", 0, false);

  Shutdown(Client client) {
    this.client = client;
    closer.setDaemon(true);
  }

  void installHook() {
    try {
      Runtime.getRuntime().addShutdownHook(hook);
    } catch (IllegalStateException ignored) {
      // The client is for use in another hook.
    }
  }

  /** Returns the thread, which ends when the client has closed. */
  synchronized Thread begin() {
    if (closer.getState() == Thread.State.NEW) {
      client.cancelCalls();
      closer.start();
    }
    return closer;
  }

  private void close() {
    for (Session session : client.sessions) {
      session.left.join();
    }
    for (Session session : client.sessions) {
      session.awaitRelease(Session.CLOSE_WAIT);
    }
    client.log.flush();
    client.connections.shutDown().forEach(Connection::close);
    try {
      Runtime.getRuntime().removeShutdownHook(hook);
    } catch (IllegalStateException ignored) {
      // The JVM is exiting.
    }
    client.threads.close();
  }

  /** If it gives up, the process ends with its work, and the successor waits for the lease. */
  private void closeAtExit() {
    begin();
    try {
      for (var limit = new Time.Limit(HOOK_LIMIT); closer.isAlive() && !limit.isOver(); ) {
        if (client.sessions.stream().flatMap(s -> s.workers().stream()).anyMatch(Shutdown::exits)) {
          return;
        }
        closer.join(50);
      }
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
  }

  /** Work that has called System.exit waits for this hook, and so cannot return. */
  private static boolean exits(Worker worker) {
    return Arrays.stream(worker.thread.getStackTrace())
        .anyMatch(frame -> frame.getClassName().equals("java.lang.Shutdown"));
  }
}
