package invalid.coord;

import static invalid.coord.Time.MS;
import static invalid.coord.Time.SECOND;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.protobuf.ByteString;
import coord.api.v1.Ack;
import coord.api.v1.Beat;
import coord.api.v1.Health;
import coord.api.v1.LockMode;
import coord.api.v1.Open;
import coord.api.v1.SessionRequest;
import coord.api.v1.SessionResponse;
import coord.api.v1.SlotTerm;
import coord.api.v1.WithdrawRequest;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/**
 * A script has steps of the form "MILLISECONDS EVENT > OUTPUT". The lease is 3 s with 1 % drift,
 * and the interval is 866 ms.
 */
class MachineTest {
  private static final long START = 3600 * SECOND;

  /** After this, the work must stop at 1,920 ms, and the deadline is 2,670 ms. */
  private static final String PROMOTION =
      "0 tick > open 1; 0 opened a > beat 1; 0 roles a 5 7 >; 400 ack a 1 > start 7;";

  private Machine machine = machine(0, LockMode.LOCK_MODE_UNSPECIFIED);
  private Run run;
  private final Set<Run> started = new HashSet<>();
  private final Set<Run> stopped = new HashSet<>();

  private static Machine machine(long margin, LockMode mode) {
    var requests = new AtomicInteger();
    Open open = Open.newBuilder().setLock(mode).build();
    return new Machine(open, margin, () -> String.valueOf(requests.incrementAndGet()));
  }

  @ParameterizedTest(name = "{0}")
  @CsvSource(
      delimiter = '|',
      textBlock =
          """
          the lease counts from sending | 1919 tick > beat 2; 1920 tick > stop; 2619 tick >; \
            2620 tick > exit
          a renewal keeps the term | 1000 tick > beat 2; 1919 ack a 2 > beat 3; \
            2919 tick > beat 4; 2920 tick > stop
          a renewal within the margin saves the term | 1900 tick > beat 2; 1920 tick > stop; \
            2000 stopped >; 2669 ack a 2 > start 7
          but work starts again only when it has stopped | 1900 tick > beat 2; \
            1920 ack a 2 > stop; 2690 stopped > start 7
          and not after a request | 1900 tick > beat 2; 2000 stopped > stop; \
            2100 request a 7 > released 7; 2200 ack a 2 >
          nor in another session | 2000 stopped > stop, beat 2; 2100 opened b > beat 3; \
            2100 ack b 3 >; 2100 roles b 1 7 > released 7
          failed work is released before Close | 500 fail > stop, beat 2, failed, released 7; \
            510 roles a 6 0 > close
          a renewal at the deadline is for later terms | 1900 tick > beat 2; 2000 stopped > stop; \
            2670 ack a 2 > released 7, unrenewed 2670; 2690 roles a 6 7 >; \
            2690 roles a 7 1152921504606846977 > start 1152921504606846977
          other messages are ignored | 1000 roles a 4 0 > beat 2; 1000 roles b 9 0 >; \
            1000 request a 6 >; 1000 request b 7 >; 1000 closed b x >; 1000 opened a >; \
            1000 ack b 2 >; 1000 ack a 3 >; 1920 tick > stop, beat 3
          work has one margin after a freeze | 9000 tick > stall, stop, beat 2; \
            9749 closed a expired >; 9749 ran 749 >; 9750 tick > exit
          a pause within the margin leaves the work a moment | 1920 tick > stop, beat 2; \
            1930 ran 10 >; 2700 tick >; 2780 ran 239 >; 2785 ran 1 > exit
          but further pauses not more than one margin | 1920 tick > stop, beat 2; \
            2700 tick >; 3100 ran 10 > beat 3; 3449 ran 10 >; 3450 tick > exit
          nor more than the release timeout | 1900 roles a 6 7 hasty > beat 2; 1920 tick > stop; \
            2700 tick >; 2799 tick > beat 3; 2800 tick > exit
          pauses after a freeze add nothing to its margin | 9000 tick > stall, stop, beat 2; \
            9400 ran 10 >; 9749 ran 10 >; 9750 tick > exit
          and none if the work has had its time | 1920 tick > stop, beat 2; 2170 ran 250 >; \
            2700 tick > exit
          a release follows the work and is repeated | 500 request a 7 > stop; 1000 tick > beat 2; \
            1000 stopped > released 7; 2000 tick > beat 3, released 7; 3000 roles a 6 0 > beat 4
          the release timeout ends stuck work | 500 request a 7 > stop; 2000 tick > beat 2; \
            2000 ack a 2 >; 3999 tick > beat 3; 4000 tick > exit
          renewals give no time for a lost slot | 1900 roles a 6 0 > stop, beat 2; \
            1900 ack a 2 >; 2620 tick > exit
          the next term waits for the work | 500 roles a 6 8 > stop; 600 stopped > start 8
          so does its release | 500 request a 8 > stop; 600 stopped > released 8
          a lower term is refused in a later session | 500 closed a expired > stop; \
            500 stopped > open 2; 500 opened a >; 500 opened b > beat 2; 500 ack b 2 >; \
            600 roles b 1 6 > beat 3, failed, released 6
          a new session inherits no lease | 500 opened b > stop, beat 2; 500 stopped >; \
            500 roles b 1 8 >; 500 ack b 2 > start 8
          a rollback replaces the session | 1000 tick > beat 2; 1000 ack a 2 4 > stop; \
            1000 stopped > close; 1000 closed a closed > open 2
          readiness is repeated until acknowledged | 500 ready > beat 2, taken; \
            600 resend > beat 3, taken; 1600 ack a 2 > beat 4
          and after a vouched heartbeat | 500 ready > beat 2, taken; 1500 ack a 2 0 > beat 3, taken
          readiness after the session is ignored | 500 closed a expired > stop; 500 ready >
          leaving closes after the work | 500 leave > stop; 1000 tick > beat 2; \
            1100 stopped > close; 1300 tick > close; 1300 closed a closed > done
          leaving waits for routers | 500 ready > beat 2, taken; 500 roles a 6 7 routed >; \
            500 leave > handover; 700 tick > handover; 800 request a 7 > withdraw; \
            850 drained 0 > stop; 900 stopped > close
          but not when the lease is at risk | 500 ready > beat 2, taken; 500 roles a 6 7 routed >; \
            500 leave > handover; 1700 tick > stop, beat 3
          the last of several slots waits for routers | 500 roles a 6 7 routed several >; \
            500 request a 7 > withdraw; 550 drained 7 > stop; 800 stopped > released 7
          there is nothing to prepare | 500 roles a 6 7 prepare > prepared
          an outage does not use up the release timeout | 1900 roles a 6 7 hasty > beat 2; \
            1920 tick > stop; 2600 ack a 2 >; 2769 tick > beat 3; 2770 tick > exit
          """)
  void aPrimary(String name, String script) {
    play(PROMOTION + script);
  }

  @Test
  void aRequestIdChangesOnlyWhenItIsDecided() {
    play(
        """
        0 tick > open 1; 0 refused 1 OUTCOME_UNKNOWN >; 0 resend > open 1;
        0 refused 1 SESSION_LOST > open 2; 0 refused 1 SESSION_LOST >;
        0 refused 2 ALREADY_EXISTS >; 500 tick > open 3; 500 leave >;
        999 resend > open 3, withdrawn; 999 opened a > close\
        """);
  }

  @Test
  void aLockThatIsRenewedAgainHasNoReleaseTimeout() {
    machine = machine(0, LockMode.LOCK_MODE_WAIT);
    play(PROMOTION + "1900 roles a 6 7 hasty > beat 2; 1920 tick > stop; 2600 ack a 2 >");
    play("2770 tick > beat 3; 4520 tick > exit, beat 4");
  }

  @Test
  void aFailureDelaysTheNextTerm() {
    machine.backoff = Backoff.NONE.afterFailure(START, "failed");
    play("0 tick > open 1; 0 opened a > beat 1, failed; 0 roles a 5 7 >; 499 ack a 1 >");
    play("500 tick > start 7, beat 2");
  }

  @Test
  void theMarginIsAtMostHalfOfTheLease() {
    machine = machine(3600 * SECOND, LockMode.LOCK_MODE_UNSPECIFIED);
    play(PROMOTION + "534 tick > beat 2; 1169 tick > beat 3; 1170 tick > stop");
  }

  /** The wall clock shows that time at the second heartbeat. Session "a" has the second step. */
  @ParameterizedTest
  @CsvSource({
    "1, 400, 1466, 2332",
    "2, 533, 1766, 2632",
    "1, -466, 1466, 2332", // Before 1970.
    "1, 800, 1289, 1932", // A third of the interval is the least.
    "1, 865, 1866, 2732" // The timer seems early.
  })
  void heartbeatsMoveToTheAdvisedStep(int steps, long wall, long third, long fourth) {
    machine.wallOffset = (wall - 1000) * MS - START;
    play("0 tick > open 1; 0 opened a > beat 1; 80 steps " + steps + " >; 1000 tick > beat 2");
    play((third - 1) + " tick >;" + third + " tick > beat 3");
    play((fourth - 1) + " tick >;" + fourth + " tick > beat 4");
  }

  @Test
  void noAdviceOrWallClockDelaysAHeartbeat() {
    var random = new Random(1);
    play("0 tick > open 1; 0 opened a > beat 1");
    long now = START + SECOND;
    for (int i = 0; i < 1000; i++) {
      apply(now, "steps " + List.of(0L, 1L, 7L, 866L, 867L, 0xffffffffL).get(i % 6));
      machine.wallOffset = random.nextLong();
      long gap = machine.step(now).wake - now;
      assertTrue(288 * MS < gap && gap <= 866_666_666, "a gap of " + gap);
      now += gap;
    }
  }

  @Test
  void everyNodeIsTriedBeforeTheWorkMustStop() {
    for (long margin : new long[] {0, MS, 3600 * SECOND}) {
      for (int nodes : new int[] {3, 5, 7}) {
        machine = machine(margin, LockMode.LOCK_MODE_UNSPECIFIED);
        play(PROMOTION);
        long now = machine.step(START + 400 * MS).wake; // That of the next heartbeat.
        for (int attempts = 0; attempts < nodes; attempts++) {
          now += machine.patience(now, attempts, nodes);
        }
        assertTrue(run.isValid(now), "margin " + margin + ", " + nodes + " nodes");
        assertEquals(4 * SECOND, machine.patience(machine.deadline(), nodes, nodes));
      }
    }
  }

  /** The machine gets messages in any order, and is woken only when it asks for that. */
  @Test
  void randomEventsNeverLetWorkOutlastItsLease() {
    int starts = 0;
    for (int seed = 0; seed < 300; seed++) {
      machine = machine(0, LockMode.LOCK_MODE_UNSPECIFIED);
      run = null;
      starts += playRandomEvents(new Random(seed));
    }
    assertTrue(starts >= 300, "only " + starts + " terms started");
  }

  private int playRandomEvents(Random random) {
    Map<String, Long> sentAt = new HashMap<>();
    Map<String, Long> deadlines = new HashMap<>();
    Run last = new Run(ByteString.EMPTY, 0, 0, 0, 0);
    boolean lost = false; // The last term must not start again.
    long now = START;
    long sequence = 0;
    int starts = 0;
    for (int i = 0; i < 300; i++) {
      String id = "s" + (i + random.nextInt(9)) / 60;
      int term = i / 9 + random.nextInt(3);
      lost |= now >= deadlines.getOrDefault(last.session.toStringUtf8(), 0L);
      if (random.nextBoolean()) {
        String beat = id + " " + (sequence - random.nextInt(2));
        apply(now, "ack " + beat);
        deadlines.merge(id, sentAt.getOrDefault(beat, 0L) + 2670 * MS, Math::max);
      } else if (run != null && run.cause != null && random.nextBoolean()) {
        lost |= !machine.stopped(now, run).equals(Machine.EXPIRED);
        run = null;
      } else {
        String roles = "roles " + id + " " + (i + random.nextInt(9)) + " " + term;
        String request = "request " + id + " " + term / 2 * 2;
        var events = List.of("opened " + id, roles, request, "resend", "tick");
        apply(now, events.get(random.nextInt(events.size())));
      }
      Output out = machine.step(now);
      for (Run next : newRuns()) {
        assertNull(run);
        boolean resumes = next.term == last.term && !lost && next.session.equals(last.session);
        assertTrue(next.term > last.term || resumes, next.term + " starts after " + last.term);
        run = last = next;
        lost = false;
        starts++;
      }
      for (SessionRequest sent : out.send) {
        lost |= sent.hasReleased();
        assertFalse(run != null && !sent.hasBeats(), sent.getKindCase() + " while work runs");
        for (Beat beat : sent.getBeats().getBeatsList()) {
          sequence = beat.getSequence();
          sentAt.put(beat.getSessionId().toStringUtf8() + " " + sequence, now);
        }
      }
      if (run != null) {
        long left = deadlines.get(run.session.toStringUtf8()) - now;
        assertTrue(left > (run.cause == null ? 750 * MS : 0), "work runs with " + left + " left");
      }
      if (run != null && run.overdue) {
        break;
      }
      now = Math.min(out.wake, now + random.nextInt(600) * MS);
    }
    return starts;
  }

  private void play(String script) {
    for (String step : script.split(";", 0)) {
      String[] parts = step.strip().split("[ >]", 2);
      String[] sides = parts[1].split(">", 2);
      long now = START + Long.parseLong(parts[0]) * MS;
      apply(now, sides[0].strip());
      Output out = machine.step(now);
      assertEquals(sides[1].strip(), describe(out), step);
    }
  }

  private void apply(long now, String event) {
    String[] words = event.split(" ", 0);
    switch (words[0]) {
      case "tick" -> {}
      case "stopped" -> machine.stopped(now, run);
      case "ready" -> machine.ready(run);
      case "leave" -> machine.leave(now, true);
      case "ran" -> machine.ran(Long.parseLong(words[1]) * MS);
      case "resend" -> machine.resend();
      case "fail" -> {
        machine.stopped(now, run);
        machine.fail(now, run, "failed");
      }
      case "drained" -> {
        var request = WithdrawRequest.newBuilder().setSessionId(run.session);
        machine.drained(request.setTerm(Long.parseLong(words[1])).build());
      }
      default -> machine.receive(now, message(words));
    }
  }

  private static SessionResponse message(String[] words) {
    var response = SessionResponse.newBuilder();
    ByteString id = ByteString.copyFromUtf8(words[1]);
    switch (words[0]) {
      case "opened" -> {
        var opened = response.getOpenedBuilder().setSessionId(id).setMaxClockDriftPpm(10_000);
        opened.setLease(Time.message(3 * SECOND)).setHeartbeat(Time.message(SECOND));
      }
      case "refused" -> response.getOpenFailedBuilder().setRequestId(words[1]).setReason(words[2]);
      case "closed" -> response.getClosedBuilder().setSessionId(id).setCause(words[2]);
      case "ack" -> {
        var ack = Ack.newBuilder().setSessionId(id).setSequence(Long.parseLong(words[2]));
        response.getAcksBuilder().addAcks(ack);
        long index = words.length > 3 ? Long.parseLong(words[3]) : 1000;
        response.getHeaderBuilder().setAppliedIndex(index);
      }
      case "steps" -> response.getAcksBuilder().setHeartbeatSteps((int) Long.parseLong(words[1]));
      case "request" -> {
        var request = response.getReleaseRequestedBuilder().setSessionId(id);
        request.setTimeout(Time.message(3500 * MS));
        request.getSlotTermBuilder().setTerm(Long.parseLong(words[2]));
      }
      case "roles" -> {
        var roles = response.getRolesBuilder().setSessionId(id).setIndex(Long.parseLong(words[2]));
        if (!words[3].equals("0")) {
          roles.addOwnedBuilder().setTerm(Long.parseLong(words[3]));
        }
        var minute = Time.message(60 * SECOND);
        for (int i = 4; i < words.length; i++) {
          switch (words[i]) {
            case "routed" -> roles.setDrainTimeout(minute).setRequestTimeout(minute);
            case "several" -> roles.setSlotCount(2);
            case "prepare" -> roles.setPrepareTimeout(minute);
            case "hasty" -> roles.setReleaseTimeout(Time.message(100 * MS));
            default -> throw new IllegalArgumentException(words[i]);
          }
        }
      }
      default -> throw new IllegalArgumentException(words[0]);
    }
    return response.build();
  }

  private List<Run> newRuns() {
    return machine.runs.stream().filter(started::add).toList();
  }

  private String describe(Output out) {
    List<String> parts = new ArrayList<>();
    parts.add(machine.runs.stream().anyMatch(one -> one.overdue) ? "exit" : "");
    parts.add(out.stalled != null ? "stall" : "");
    parts.add(run != null && run.cause != null && stopped.add(run) ? "stop" : "");
    for (Run next : newRuns()) {
      run = next;
      parts.add("start " + next.term);
    }
    for (SessionRequest sent : out.send) {
      parts.add(sent.hasOpen() ? "open " + sent.getOpen().getRequestId() : "");
      parts.add(sent.getOpen().getWithdrawn() ? "withdrawn" : "");
      for (Beat beat : sent.getBeats().getBeatsList()) {
        parts.add("beat " + beat.getSequence());
        parts.add(beat.getTakenCount() > 0 ? "taken" : "");
        parts.add(beat.getHealth() == Health.HEALTH_FAILED ? "failed" : "");
      }
      for (SlotTerm released : sent.getReleased().getSlotTermsList()) {
        parts.add("released " + released.getTerm());
      }
      long unrenewed = Time.of(sent.getReleased().getUnrenewedFor());
      parts.add(unrenewed > 0 ? "unrenewed " + unrenewed / MS : "");
      parts.add(sent.hasClose() ? "close" : "");
      parts.add(sent.getHandover().getLeaving() ? "handover" : "");
      parts.add(sent.getHandover().getPrepared() ? "prepared" : "");
    }
    parts.add(out.withdraw != null ? "withdraw" : "");
    parts.add(out.done ? "done" : "");
    parts.removeIf(String::isEmpty);
    return String.join(", ", parts);
  }
}
