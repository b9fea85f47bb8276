package invalid.coord;

import static invalid.coord.Time.NEVER;
import static invalid.coord.Time.SECOND;

import coord.api.v1.LockMode;
import coord.api.v1.Open;
import invalid.coord.Run.Urgency;
import java.util.concurrent.CompletableFuture;

/** One call of {@link Client#withLock}, as its calling thread sees it. */
final class LockUse {
  private static final long OPEN_TIMEOUT = 30 * SECOND;

  private final Client client;
  private final Lock lock;
  private final Open open;

  LockUse(Client client, Lock lock) {
    Client.require(!lock.open.hasLease() || lock.open.getCreate(), "a lock's lease needs create()");
    this.client = client;
    this.lock = lock;
    var request = lock.open.toBuilder().setMember(Names.lockMember());
    if (Worker.isInside(this::holdsSameLock)) {
      request.setLock(LockMode.LOCK_MODE_NO_WAIT);
    }
    open = request.build();
  }

  private boolean holdsSameLock(Session other) {
    return other.isLock
        && other.client.cluster == client.cluster
        && other.open.getGroup().equals(lock.open.getGroup());
  }

  /** Returns what the call has to throw, or null. */
  Throwable run(Work<?> job) throws InterruptedException {
    var limit = new Time.Limit(lock.timeout == 0 ? OPEN_TIMEOUT : lock.timeout);
    // A job that has begun may be part of the cleanup of the work around it, so it is stopped last.
    try (Wait waiting = new Wait(Urgency.URGENT, Urgency.CRITICAL);
        Wait working = Wait.ofCall(client, Urgency.CRITICAL)) {
      working.onCancel(waiting::cancel);
      client.discovery.identify(waiting, limit);
      Session session = client.start(new Session(client, open, lock.stopMargin, job, false));
      return hold(session, job, awaitGrant(session, waiting, limit), working);
    }
  }

  /** Returns why the caller has given up other than for its timeout, or null. */
  private Throwable awaitGrant(Session session, Wait wait, Time.Limit limit) {
    try {
      var decided = CompletableFuture.anyOf(session.granted, session.left);
      if (!wait.until(decided, limit.left())) {
        if (lock.timeout == 0 && open.getLock() == LockMode.LOCK_MODE_WAIT && session.hasJoined()) {
          wait.until(decided, NEVER);
        } else {
          session.cancel(session.timeout());
        }
      }
      return null;
    } catch (InterruptedException | RuntimeException | Error e) {
      session.cancel(e);
      return e;
    }
  }

  private Throwable hold(Session session, Work<?> job, Throwable givenUp, Wait working) {
    Worker worker = session.granted.getNow(null);
    if (worker != null && givenUp == null) {
      try {
        working.onCancel(cause -> worker.signal.stop(cause.getMessage()));
      } catch (RuntimeException | Error e) {
        givenUp = e;
      }
    }
    if (worker != null && givenUp == null) {
      worker.perform(job);
    } else if (worker != null) {
      worker.skip(null);
    }
    Wait.join(session.left);
    Throwable result = session.left.join();
    result = givenUp == null ? result : givenUp;
    boolean patient = worker != null && !(result instanceof InterruptedException);
    session.awaitRelease(patient ? Session.CLOSE_WAIT : Wait.BRIEF);
    return result;
  }
}
