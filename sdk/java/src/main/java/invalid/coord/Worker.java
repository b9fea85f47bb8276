package invalid.coord;

import java.io.InterruptedIOException;
import java.nio.channels.ClosedByInterruptException;
import java.time.Duration;
import java.util.concurrent.CancellationException;
import java.util.function.Predicate;

/** One call of a {@link Work}, and its grant. */
final class Worker implements Grant {
  private static final ThreadLocal<Worker> INNERMOST = new ThreadLocal<>();

  final Run run;
  final StopSignal signal;

  /** It is set before the work begins. */
  volatile Thread thread;

  private final Session session;
  private Worker outer;

  Worker(Session session, Run run) {
    this.session = session;
    this.run = run;
    signal = new StopSignal(session.client.threads.pool);
  }

  /** Whether the calling thread is inside the work of such a session. */
  static boolean isInside(Predicate<Session> wanted) {
    for (Worker worker = INNERMOST.get(); worker != null; worker = worker.outer) {
      if (wanted.test(worker.session)) {
        return true;
      }
    }
    return false;
  }

  /** Calls the work if the grant is still valid, and then tells the session. */
  void perform(Work<?> work) {
    Throwable failure = null;
    outer = INNERMOST.get();
    signal.attach();
    try {
      INNERMOST.set(this);
      if (isValid()) {
        work.run(this);
      }
    } catch (Throwable e) {
      failure = e;
    } finally {
      INNERMOST.set(outer);
      signal.detach();
      session.stopped(this, failure);
    }
  }

  /** Whether this is only how work has reacted to its stop. */
  static boolean isCancellation(Throwable error) {
    for (int depth = 0; error != null && depth < 16; depth++, error = error.getCause()) {
      if (error instanceof InterruptedException
          || error instanceof InterruptedIOException
          || error instanceof ClosedByInterruptException
          || error instanceof CancellationException
          || error instanceof CoordException.Lost
          || error instanceof CoordException.Closed) {
        return true;
      }
    }
    return false;
  }

  @Override
  public long term() {
    return run.term;
  }

  @Override
  public int slot() {
    return run.slot;
  }

  @Override
  public boolean isValid() {
    if (signal.cause() != null) {
      return false;
    }
    if (run.isValid(session.client.clock.now())) {
      return true;
    }
    synchronized (session) { // A renewal may be under way, which would make it true again.
      return run.isValid(session.client.clock.now());
    }
  }

  @Override
  public boolean awaitStop(Duration timeout) throws InterruptedException {
    // After a freeze, the session's thread may not have given the signal yet, but is about to.
    return signal.await(isValid() ? timeout : Duration.ofSeconds(Long.MAX_VALUE));
  }

  @Override
  public void ready() {
    session.ready(run);
  }
}
