package invalid.coord;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Queue;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** Each test decides when the interruption is delivered. */
class StopSignalTest {
  private final Queue<Runnable> tasks = new ArrayDeque<>();
  private final StopSignal signal = new StopSignal(tasks::add);
  private final StopSignal inner = new StopSignal(tasks::add);

  private void deliver() {
    while (!tasks.isEmpty()) {
      tasks.remove().run();
    }
  }

  private static boolean isInterrupted() {
    return Thread.currentThread().isInterrupted();
  }

  @BeforeEach
  void begin() {
    signal.attach();
  }

  @AfterEach
  void end() {
    signal.detach();
    Thread.interrupted();
  }

  @Test
  void anUnusedInterruptionEndsWithTheWork() {
    inner.attach();
    inner.stop("lost");
    deliver();
    assertTrue(isInterrupted());
    inner.detach();
    assertFalse(isInterrupted());
  }

  @Test
  void noInterruptionComesAfterTheWork() {
    inner.attach();
    inner.stop("lost");
    inner.detach();
    deliver();
    assertFalse(isInterrupted());
  }

  @Test
  void theCallersOwnInterruptionStays() throws InterruptedException {
    inner.attach();
    Thread.currentThread().interrupt();
    inner.stop("lost");
    deliver();
    assertTrue(inner.await(Duration.ZERO));
    inner.detach();
    assertTrue(isInterrupted());
  }

  @Test
  void awaitTakesThePlaceOfAnEarlierInterruption() throws InterruptedException {
    assertFalse(signal.await(Duration.ZERO));
    signal.stop("lost");
    deliver();
    assertTrue(signal.await(Duration.ZERO));
    assertFalse(isInterrupted());
  }

  @Test
  void awaitTakesThePlaceOfALaterInterruption() throws InterruptedException {
    signal.stop("lost");
    assertTrue(signal.await(Duration.ZERO));
    deliver();
    assertFalse(isInterrupted());
  }

  @Test
  void awaitThrowsForAnotherInterruption() {
    Thread.currentThread().interrupt();
    assertThrows(InterruptedException.class, () -> signal.await(Duration.ofDays(1)));
  }

  @Test
  void aJobStopsWithTheWorkAroundItWhichIsInterruptedAfterwards() throws InterruptedException {
    inner.attach();
    signal.stop("lost");
    assertTrue(inner.await(Duration.ZERO));
    deliver();
    assertFalse(isInterrupted());
    inner.detach();
    assertEquals("lost", inner.cause());
    assertTrue(isInterrupted());
  }

  @Test
  void aJobInTheCleanupGoesOn() throws InterruptedException {
    signal.stop("lost");
    assertTrue(signal.await(Duration.ZERO));
    inner.attach();
    deliver();
    assertNull(inner.cause());
    inner.detach();
    assertFalse(isInterrupted());
  }
}
