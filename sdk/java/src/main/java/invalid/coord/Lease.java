package invalid.coord;

import static invalid.coord.Time.MS;

import com.google.protobuf.ByteString;
import coord.api.v1.Opened;
import coord.api.v1.Roles;
import java.util.ArrayDeque;
import java.util.zip.CRC32;

/** The state of a {@link Machine} that ends with a session. */
final class Lease {
  /** The index is that of the latest roles at the time. */
  record Heartbeat(long sequence, long at, long index) {}

  final ByteString id;

  /** The lease, less what the clocks may differ. */
  final long length;

  final long margin;
  final long interval;
  final long openedAt;

  /** It is 0 until a heartbeat is acknowledged. */
  long deadline;

  /** The last heartbeat that is known to be in the nodes' log. */
  long committed;

  long beatAt;

  /** The latest Acks.heartbeat_steps. */
  long steps;

  Roles roles = Roles.getDefaultInstance();
  boolean hasRoles;

  /** The longest that any roles had. */
  long prepareTimeout;

  /** It takes the member out of the targets of routers that spread callers. Null without one. */
  Withdrawal withdrawal;

  static final class Withdrawal {
    /** It ends with this work, or with the session if that is null. */
    Run run;

    /** The end of the wait for the routers. */
    long until;

    long term() {
      return run == null ? 0 : run.term;
    }
  }

  /** Not acknowledged, oldest first. */
  private final ArrayDeque<Heartbeat> sent = new ArrayDeque<>(64);

  private long lastBeat;

  Lease(long now, Opened opened, long wantedMargin) {
    long lease = Time.of(opened.getLease());
    // Java cannot read CLOCK_MONOTONIC_RAW, and a time daemon can slow the others by a tenth.
    long slew = lease / 10;
    id = opened.getSessionId();
    openedAt = now;
    length = lease / 1_000_000 * (1_000_000 - opened.getMaxClockDriftPpm()) - slew;
    margin = Math.min(wantedMargin == 0 ? lease / 4 : wantedMargin, lease / 2);
    interval = Math.min(Time.of(opened.getHeartbeat()), (lease - slew - margin) * 4 / 9);
  }

  /** A session without a deadline counts its lease from its opening. */
  boolean isLive(long now) {
    return now < Math.max(deadline, openedAt + length);
  }

  void recordBeat(long now, long wall, long sequence) {
    if (sent.size() == 64) {
      sent.removeFirst();
    }
    sent.add(new Heartbeat(sequence, now, roles.getIndex()));
    lastBeat = now;
    beatAt = now + untilOwnStep(wall);
  }

  /** The time from a heartbeat to the next. It is at most the interval, whatever the wall shows. */
  private long untilOwnStep(long wall) {
    long step = steps == 0 ? 0 : interval / steps / MS * MS;
    if (step == 0) {
      return interval;
    }
    var hash = new CRC32();
    hash.update(id.toByteArray());
    long period = steps * step;
    long rounding = 2 * MS; // A timer may seem this early on the wall clock.
    long late = Math.floorMod(wall - hash.getValue() % steps * step + rounding, period) - rounding;
    // A node would count an earlier one as excess.
    return Math.max(period - Math.max(late, 0), interval / 3);
  }

  /** Forgets this heartbeat and the earlier ones. The result is null for an unknown one. */
  Heartbeat takeBeat(long sequence) {
    for (Heartbeat beat : sent) {
      if (beat.sequence == sequence) {
        while (!sent.isEmpty() && sent.getFirst().sequence <= sequence) {
          sent.removeFirst();
        }
        return beat;
      }
    }
    return null;
  }

  /** It keeps a gap, because nodes delay heartbeats that are too frequent. */
  void beatSoon() {
    beatAt = Math.min(beatAt, lastBeat + 50 * MS);
  }
}
