package invalid.coord;

import static invalid.coord.Time.MS;
import static invalid.coord.Time.SECOND;
import static java.util.concurrent.TimeUnit.NANOSECONDS;

import invalid.coord.Run.Urgency;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;

/**
 * All threads of one client, including those of gRPC. No task waits for another, and none uses an
 * executor that the application could fill.
 */
final class Threads {
  /** It is interrupted when the client closes. */
  interface Task {
    void run() throws InterruptedException;
  }

  private final Set<Thread> all = ConcurrentHashMap.newKeySet();
  final ThreadPoolExecutor pool =
      new ThreadPoolExecutor(
          0, Integer.MAX_VALUE, 10 * SECOND, NANOSECONDS, new SynchronousQueue<>(), this::create);
  final ScheduledThreadPoolExecutor timer = new ScheduledThreadPoolExecutor(1, this::create);

  Threads() {
    pool.setRejectedExecutionHandler(new ThreadPoolExecutor.DiscardPolicy());
    timer.setRejectedExecutionHandler(new ThreadPoolExecutor.DiscardPolicy());
    timer.setRemoveOnCancelPolicy(true);
  }

  /** Returns a daemon thread that has not started. */
  Thread create(Runnable task) {
    Thread thread = new Thread(null, task, "coord", 0, false);
    thread.setDaemon(true);
    all.removeIf(other -> other.getState() == Thread.State.TERMINATED);
    all.add(thread);
    return thread;
  }

  /** Runs a task at once, or drops it if the client has closed. */
  void execute(Task task) {
    pool.execute(
        () -> {
          try {
            task.run();
          } catch (InterruptedException | RejectedExecutionException e) {
            Thread.currentThread().interrupt(); // The client has closed.
          }
        });
  }

  /** Like {@link #execute}. The result completes when the task has ended in any way. */
  CompletableFuture<Void> submit(Task task) {
    var ended = new CompletableFuture<Void>();
    execute(
        () -> {
          try {
            task.run();
          } finally {
            ended.complete(null);
          }
        });
    return ended;
  }

  /** Only a hung disk, logger or name resolver keeps a thread from ending within the limit. */
  void close() {
    pool.shutdownNow();
    timer.shutdownNow();
    var limit = new Time.Limit(2 * SECOND);
    try (Wait wait = new Wait(Urgency.URGENT, Urgency.URGENT)) {
      for (Thread thread : all) {
        while (thread.isAlive() && !limit.isOver() && !wait.isCancelled()) {
          NANOSECONDS.timedJoin(thread, 10 * MS);
        }
      }
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
  }

  /** Waits for a thread, and leaves an interruption for the caller to see afterwards. */
  static void join(Thread thread) {
    boolean interrupted = false;
    while (thread.isAlive()) {
      try {
        thread.join();
      } catch (InterruptedException e) {
        interrupted = true;
      }
    }
    if (interrupted) {
      Thread.currentThread().interrupt();
    }
  }
}
