package invalid.coord;

import static invalid.coord.Time.MS;
import static invalid.coord.Time.SECOND;

import java.util.concurrent.CompletableFuture;

/** Ends the process and its descendants, because work has not stopped (rule 13). */
final class Exit {
  static final int STATUS = 70;

  private Exit() {}

  /** Loads the code for the search, which would take too long just before the deadline. */
  static void prepare(Threads threads) {
    threads.execute(() -> ProcessHandle.current().descendants().forEach(ProcessHandle::isAlive));
  }

  /** Any step may block, so each has a thread and a time limit. The endpoint may be null. */
  static void halt(Session session, Run run, String endpoint) {
    Client client = session.client;
    try {
      long left = run.deadline - client.clock.now();
      // After a freeze, there is no deadline left to keep.
      var limit = new Time.Limit(left > 0 ? Math.min(left / 2, SECOND) : 200 * MS);
      String text =
          "exiting, because the work has not stopped in time: make it return sooner, or raise "
              + "the stop margin, the lease or release_timeout"
              + session.about(run)
              + " cause="
              + run.cause;
      CompletableFuture<Void> logged = client.threads.submit(() -> client.log.logger.error(text));
      if (left > 0 && endpoint != null) {
        String reason = "its work did not stop in time, so it exits with status " + STATUS;
        var reported = client.threads.submit(() -> session.reportLoss(endpoint, run, reason));
        new Wait().briefly(reported, limit.left());
      }
      new Wait().briefly(logged, Math.min(limit.left(), 200 * MS));
    } finally {
      killAndHalt(client);
    }
  }

  /** Unlike {@link System#exit}, it waits for no shutdown hook. */
  static void killAndHalt(Client client) {
    try {
      new Wait().briefly(client.threads.submit(() -> killAndHaltNow(client)), 200 * MS);
    } finally {
      Runtime.getRuntime().halt(STATUS);
    }
  }

  private static void killAndHaltNow(Client client) {
    try {
      // The JVM gives threads that read from a socket 0.3 s before it exits.
      client.connections.shutDown().forEach(Connection::closeSockets);
      // Parents come first, so that no script goes on to its next step.
      ProcessHandle.current().descendants().forEach(ProcessHandle::destroyForcibly);
    } finally {
      Runtime.getRuntime().halt(STATUS);
    }
  }
}
