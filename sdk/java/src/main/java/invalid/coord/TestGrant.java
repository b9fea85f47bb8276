package invalid.coord;

import java.time.Duration;

/**
 * A grant for the unit tests of a {@link Work}. It needs no cluster, and never ends the process.
 * Any thread may use it.
 */
public final class TestGrant implements Grant {
  private final int slot;
  private final long term;
  private final StopSignal signal = new StopSignal(Runnable::run);
  private volatile boolean ready;

  /** Begins a term of a slot, which lasts until {@link #end}. */
  public TestGrant(int slot, long term) {
    this.slot = slot;
    this.term = term;
  }

  /** Calls the work in this thread, which {@link #end} then interrupts. Call it only once. */
  public <E extends Exception> void run(Work<E> work) throws E, InterruptedException {
    signal.attach();
    try {
      work.run(this);
    } finally {
      signal.detach();
      signal.end();
    }
  }

  /** Makes the grant invalid, and tells the work to stop. */
  public void end() {
    signal.stop("the test has ended the term");
  }

  /** Whether the work has called {@link #ready}. */
  public boolean isReady() {
    return ready;
  }

  @Override
  public long term() {
    return term;
  }

  @Override
  public int slot() {
    return slot;
  }

  @Override
  public boolean isValid() {
    return signal.cause() == null;
  }

  @Override
  public boolean awaitStop(Duration timeout) throws InterruptedException {
    return signal.await(timeout);
  }

  @Override
  public void ready() {
    ready = true;
  }
}
