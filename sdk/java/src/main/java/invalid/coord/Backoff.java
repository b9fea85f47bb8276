package invalid.coord;

import static invalid.coord.Time.MS;
import static invalid.coord.Time.SECOND;

import coord.api.v1.Health;

/**
 * Spaces out a member's terms after failed work or refused grants, and has the nodes prefer other
 * members meanwhile. The reason is empty once a further term has started.
 */
record Backoff(String reason, long pause, long until, long resetAt) {
  static final Backoff NONE = new Backoff("", 0, 0, 0);

  /** Whether the last failure has no effect any more. */
  boolean isOver(long now) {
    return now >= resetAt;
  }

  Backoff afterFailure(long now, String why) {
    if (now < until) { // Many slots may fail together.
      return new Backoff(why, pause, until, now + 60 * SECOND);
    }
    long next = isOver(now) ? 500 * MS : Math.min(2 * pause, 10 * SECOND);
    return new Backoff(why, next, now + next, now + 60 * SECOND);
  }

  Backoff afterStart() {
    return new Backoff("", pause, until, resetAt);
  }

  /**
   * It stays degraded after the pause, so that two failing members do not pass the slot between
   * them while a third is healthy.
   */
  Health health(long now) {
    if (reason.isEmpty() || isOver(now)) {
      return Health.HEALTH_HEALTHY;
    }
    return now < until ? Health.HEALTH_FAILED : Health.HEALTH_DEGRADED;
  }
}
