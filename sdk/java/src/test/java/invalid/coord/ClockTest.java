package invalid.coord;

import static invalid.coord.Time.MS;
import static invalid.coord.Time.SECOND;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.condition.EnabledOnOs;
import org.junit.jupiter.api.condition.OS;

class ClockTest {
  private long steady = -77 * SECOND; // nanoTime may be negative.
  private long wall = 1_800_000_000 * SECOND;
  private long boot = 5003 * MS;
  private long host = 900 * SECOND + 300 * MS;
  private boolean unreadable;
  private final Clock clock =
      new Clock(() -> steady, () -> wall, new Clock.Reference(this::uptime, 10 * MS));
  private final long start = clock.now();
  private final Clock.Host rtc =
      clock.new Host(new Clock.Reference(() -> host / SECOND * SECOND, SECOND));

  private long uptime() throws IOException {
    if (unreadable) {
      throw new IOException("too many open files");
    }
    return boot / (10 * MS) * (10 * MS);
  }

  private void suspend(long time) {
    wall += time;
    boot += time;
    host += time;
  }

  private void pass(long time) throws IOException {
    for (long passed = 0; passed < time; passed += 40 * MS) {
      steady += 40 * MS;
      suspend(40 * MS);
      rtc.measure();
    }
  }

  private void assertElapsed(long least, long most) {
    long elapsed = clock.now() - start;
    assertTrue(start > 0 && least <= elapsed && elapsed <= most, elapsed / MS + " ms");
  }

  @Test
  void timeThatPassesCountsOnce() throws IOException {
    pass(600 * SECOND);
    assertEquals(600 * SECOND, clock.now() - start);
  }

  @Test
  @EnabledOnOs(OS.LINUX)
  void theUptimeIsReadableInAnInterruptedThread() throws IOException {
    Thread.currentThread().interrupt();
    long uptime = Clock.readSeconds("/proc/uptime");
    assertTrue(Thread.interrupted() && uptime > 0);
  }

  @Test
  void aSuspendCountsAtOnceAndOnlyOnce() throws IOException {
    pass(2 * SECOND);
    suspend(60 * SECOND);
    assertElapsed(62 * SECOND, 62 * SECOND + 20 * MS);
    pass(2 * SECOND);
    assertElapsed(64 * SECOND, 64 * SECOND + 20 * MS);
  }

  @Test
  void aSuspendCountsWithoutTheUptime() {
    unreadable = true;
    suspend(60 * SECOND);
    assertElapsed(60 * SECOND, 60 * SECOND);
    suspend(60 * SECOND);
    assertElapsed(120 * SECOND, 120 * SECOND);
    unreadable = false;
    suspend(60 * SECOND);
    assertElapsed(180 * SECOND, 180 * SECOND + 20 * MS);
  }

  @Test
  void aStepOfTheWallClockChangesNothing() {
    for (long step : new long[] {3600 * SECOND, -7200 * SECOND}) {
      wall += step;
      assertElapsed(0, 0);
    }
    suspend(5 * SECOND);
    assertElapsed(5 * SECOND, 5 * SECOND + 20 * MS);
  }

  @Test
  void aPauseCountsAsLongAsItMayHaveBeen() throws IOException {
    pass(2 * SECOND);
    host += 10 * SECOND;
    rtc.measure();
    assertElapsed(12 * SECOND, 13 * SECOND + 40 * MS);
  }

  @Test
  void aHostClockThatStandsStillIsAnError() throws IOException {
    rtc.measure();
    steady += 2 * SECOND;
    wall += 2 * SECOND;
    assertThrows(IOException.class, rtc::measure);
    host += 2 * SECOND;
    rtc.measure();
    assertElapsed(2 * SECOND, 2 * SECOND);
  }
}
