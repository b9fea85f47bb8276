package invalid.coord;

import java.util.concurrent.locks.LockSupport;

/** Wakes one waiting thread. Unlike a semaphore, it allocates nothing. */
final class Wakeup {
  private volatile Thread waiter;
  private volatile boolean pending;

  /** Ends the current or next wait. */
  void signal() {
    pending = true;
    LockSupport.unpark(waiter);
  }

  /** It also ends at an interruption, which stays pending. */
  void await(long time) {
    long began = System.nanoTime();
    waiter = Thread.currentThread();
    for (long left = time; left > 0 && !pending && !Thread.currentThread().isInterrupted(); ) {
      LockSupport.parkNanos(this, left);
      left = time - (System.nanoTime() - began);
    }
    waiter = null;
    pending = false;
  }
}
