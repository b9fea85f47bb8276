package invalid.coord;

import java.io.InterruptedIOException;
import java.nio.channels.ClosedByInterruptException;
import java.time.Duration;
import java.util.concurrent.CancellationException;
import java.util.function.Predicate;

/** One call of a {@link Work}, and its grant. */
final class Worker implements Grant {
  private static final ThreadLocal<Worker> INNERMOST = new ThreadLocal<>();

  private static final Duration FOREVER = Duration.ofSeconds(Long.MAX_VALUE);

  final Run run;
  final StopSignal signal;

  /** It is set before the work begins. */
  volatile Thread thread;

  /** The work has returned, or will never begin. */
  volatile boolean returned;

  /** What it has thrown, or null. This and the next are set before {@link #returned}. */
  Throwable failure;

  /** The failure is only how the work has reacted to its stop. */
  boolean cancelled;

  // The session's monitor guards these.
  boolean recorded; // The machine knows that it has returned.
  String lost; // Once recorded, why it had to stop, or null.
  boolean lacksThread;
  boolean stopLogged;
  Run.Urgency urgency = Run.Urgency.NONE; // What the waits were last told.

  /** When it was first seen to stop during the JVM's exit. Only the session's thread uses it. */
  long delaysExitSince = Time.NEVER;

  private final Session session;
  private Worker outer;

  Worker(Session session, Run run) {
    this.session = session;
    this.run = run;
    signal = new StopSignal(session.client.threads.stopping);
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
    try {
      outer = INNERMOST.get();
      signal.attach();
      try {
        INNERMOST.set(this);
        if (isValid()) {
          work.run(this);
        }
      } finally {
        INNERMOST.set(outer);
        signal.detach();
      }
    } catch (Throwable e) {
      failure = e;
      cancelled = !(e instanceof OutOfMemoryError) && isCancellation(e);
    } finally {
      returned = true; // If the next call fails, the session's thread finds this.
      session.recordReturn(this);
    }
  }

  /** The work will never begin. The reason may be null. */
  void skip(Throwable reason) {
    failure = reason;
    returned = true;
    session.recordReturn(this);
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
    return signal.await(isValid() ? timeout : FOREVER);
  }

  @Override
  public void ready() {
    session.ready(run);
  }
}
