package invalid.coord;

import coord.api.v1.LockMode;
import coord.api.v1.Open;
import java.time.Duration;

/** A lock, and how to wait for it. It is immutable, so each option returns a copy. */
public final class Lock {
  final Open open;
  final long timeout; // 0 is the default.
  final long stopMargin;

  private Lock(Open.Builder open, long timeout, long stopMargin) {
    this.open = open.build();
    this.timeout = timeout;
    this.stopMargin = stopMargin;
  }

  /** The name has 1 to 512 bytes of UTF-8, and means the same lock in every language. */
  public static Lock named(String name) {
    Libraries.load();
    var open = Open.newBuilder().setGroup(Names.lockGroup(name));
    return new Lock(open.setCapacity(1).setLock(LockMode.LOCK_MODE_WAIT), 0, 0);
  }

  private Lock with(Open.Builder changed) {
    return new Lock(changed, timeout, stopMargin);
  }

  /** Makes a temporary group if none has this name. */
  public Lock create() {
    return with(open.toBuilder().setCreate(true));
  }

  /** Fails with {@link CoordException.Locked} unless the lock is free. */
  public Lock noWait() {
    return with(open.toBuilder().setLock(LockMode.LOCK_MODE_NO_WAIT));
  }

  /**
   * Limits the wait for the nodes and the lock, but not the job. The call then throws {@link
   * CoordException.Locked} or {@link CoordException.Unavailable}. By default, the nodes have 30 s
   * for their first answer, and the wait for the lock has no limit.
   */
  public Lock timeout(Duration limit) {
    Client.require(!limit.isZero(), "a timeout of 0 leaves the nodes no time: use noWait()");
    return new Lock(open.toBuilder(), Client.positive("timeout", limit), stopMargin);
  }

  /** Keeps others out for this long after the grant, even if the job returns sooner. */
  public Lock minHold(Duration hold) {
    return with(open.toBuilder().setMinHold(Time.message(Client.positive("minHold", hold))));
  }

  /** As {@link Member#stopMargin}. */
  public Lock stopMargin(Duration margin) {
    return new Lock(open.toBuilder(), timeout, Client.positive("stopMargin", margin));
  }

  /**
   * By default, the lease is the larger of 15 s and the cluster's lease_default. It is at most its
   * lease_max. A longer one outlasts longer outages and gives the job more time to stop, but a
   * crashed holder blocks the lock that long. It needs {@link #create}. A permanent group keeps its
   * own lease.
   */
  public Lock lease(Duration lease) {
    long length = Math.max(Client.positive("lease", lease), Time.MS);
    return with(open.toBuilder().setLease(Time.message(length)));
  }
}
