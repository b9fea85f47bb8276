package invalid.coord;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;

/**
 * Tells one call of a {@link Work} to stop, and interrupts its thread at most once. The thread may
 * be the application's, so no interruption comes or stays pending after the work has returned.
 *
 * <p>A job under a lock may run inside other work. It then stops with that work, whose own
 * interruption comes when the job has returned.
 *
 * <p>Stopping the work, and its own thread's wait and return, allocate nothing.
 */
final class StopSignal {
  private static final String RETURNED = "the work has returned";
  private static final ThreadLocal<StopSignal> INNERMOST = new ThreadLocal<>();

  private final Executor executor;
  private final AtomicReference<String> cause = new AtomicReference<>();
  private final CountDownLatch stopped = new CountDownLatch(1);
  private final Runnable interrupt = this::interrupt;
  private volatile boolean scheduled; // The executor has the interruption, or none is needed.
  private volatile StopSignal inner;
  private volatile Thread thread;

  /** It guards the rest, and is the same for all work in one thread. Null before the work. */
  private volatile Object lock;

  private StopSignal outer;
  private boolean told; // No further interruption is due.
  private boolean pending; // The thread's flag may be set, by this signal.
  private boolean foreign; // Something else has interrupted the thread too.

  /** An interruption closes the channel that a thread uses, and so can block the executor. */
  StopSignal(Executor executor) {
    this.executor = executor;
  }

  /** Why the work has to stop, or null. */
  String cause() {
    return cause.get();
  }

  /** The work begins in this thread. */
  void attach() {
    outer = INNERMOST.get();
    Object shared = outer == null ? new Object() : outer.lock;
    INNERMOST.set(this);
    thread = Thread.currentThread();
    lock = shared;
    if (outer != null) {
      outer.inner = this;
    }
  }

  /** It never blocks. Only the first cause counts. If the executor throws, call it again. */
  void stop(String why) {
    if (!scheduled) {
      cause.compareAndSet(null, why);
      stopInner();
      executor.execute(interrupt);
      scheduled = true;
    }
  }

  /** Tells other threads that hold the grant, after the work has returned. */
  void end() {
    scheduled = true;
    cause.compareAndSet(null, RETURNED);
    stopped.countDown();
  }

  /** Returns the innermost signal. */
  private StopSignal stopInner() {
    StopSignal last = this;
    for (StopSignal one = this; one != null; one = one.inner) {
      one.cause.compareAndSet(null, cause());
      one.stopped.countDown();
      LockSupport.unpark(one.thread);
      last = one;
    }
    return last;
  }

  private void interrupt() {
    Object shared = lock;
    if (shared != null) {
      synchronized (shared) {
        StopSignal last = told ? this : stopInner();
        if (!last.told) {
          last.told = last.pending = true;
          last.foreign |= thread.isInterrupted();
          thread.interrupt();
        }
      }
    }
  }

  boolean await(Duration timeout) throws InterruptedException {
    long time = Time.of(timeout);
    if (Thread.currentThread() != thread) {
      return stopped.await(time, NANOSECONDS);
    }
    for (long began = System.nanoTime(); ; ) {
      boolean interrupted = Thread.currentThread().isInterrupted(); // A cause comes before its own.
      if (cause() != null) {
        takeInterruption();
        return true;
      }
      if (interrupted) {
        Thread.interrupted();
        throw new InterruptedException();
      }
      long left = time - (System.nanoTime() - began);
      if (left <= 0) {
        return false;
      }
      LockSupport.parkNanos(this, left);
    }
  }

  private void takeInterruption() {
    Object shared = lock;
    synchronized (shared) {
      StopSignal last = this;
      while (last.inner != null) { // The job of a lock may wait on the grant of the work around it.
        last = last.inner;
      }
      last.foreign |= Thread.interrupted() && !last.pending;
      last.told = true;
      last.pending = false;
    }
  }

  /** The work has returned. */
  void detach() {
    Object shared = lock;
    synchronized (shared) {
      takeInterruption();
      thread = null;
      if (foreign) {
        Thread.currentThread().interrupt();
      }
      if (outer == null) {
        INNERMOST.remove();
        return;
      }
      INNERMOST.set(outer);
      outer.inner = null;
      if (outer.cause() != null) {
        outer.interrupt();
      }
    }
  }
}
