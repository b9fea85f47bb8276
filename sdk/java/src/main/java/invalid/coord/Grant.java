package invalid.coord;

import java.time.Duration;

/**
 * The right to work under one term. Any thread may use it. For unit tests, there is {@link
 * TestGrant}.
 */
public interface Grant {
  /**
   * The fencing token, which grows with each grant of the slot. Send it with every write, so that
   * the resource can refuse a process that was frozen. A {@code double} would round it.
   */
  long term();

  /** The index of the slot, which is 0 in a group with one primary. */
  int slot();

  /**
   * Whether a piece of work may begin. It reads the clock, so it is right even just after a freeze.
   * Once false, it stays false.
   */
  boolean isValid();

  /**
   * Waits until the work has to stop, and reports whether that was within the timeout.
   *
   * <p>In the work's own thread, a result of true takes the place of coord's interruption, so the
   * cleanup that follows can block.
   *
   * @throws InterruptedException if something other than coord interrupts the thread
   */
  boolean awaitStop(Duration timeout) throws InterruptedException;

  /** Like {@link #awaitStop(Duration)}, without a timeout. */
  default void awaitStop() throws InterruptedException {
    awaitStop(Duration.ofSeconds(Long.MAX_VALUE));
  }

  /** Lets callers be sent to a member that has {@link Member#reportsReady}. */
  void ready();
}
