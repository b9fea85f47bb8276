package invalid.coord;

import static invalid.coord.Time.MS;
import static invalid.coord.Time.NEVER;
import static invalid.coord.Time.SECOND;
import static java.util.concurrent.TimeUnit.NANOSECONDS;

import coord.api.v1.HeartbeatRequest;
import coord.api.v1.LockMode;
import coord.api.v1.Loss;
import coord.api.v1.Open;
import coord.api.v1.OpenFailed;
import coord.api.v1.Opened;
import coord.api.v1.SessionResponse;
import coord.api.v1.SlotTerm;
import invalid.coord.Run.Urgency;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;
import java.util.function.LongConsumer;

/**
 * Carries out the decisions of a {@link Machine}, for one member or one use of a lock.
 *
 * <p>Its monitor guards all that changes. The holder never blocks, and reads the clock only after
 * locking, so that the machine and the grants see times in order.
 */
final class Session {
  /** How long a caller waits for the confirmation of Close. */
  static final long CLOSE_WAIT = 1500 * MS;

  private static final long CLOSE_RETRIES = 60 * SECOND; // How long Close is then repeated.
  private static final int MAX_RELEASING = 256; // Further sessions repeat it only for CLOSE_WAIT.
  private static final long POLL_INTERVAL = 50 * MS; // Timers count neither suspends nor pauses.

  final Client client;
  final Open open;
  final boolean isLock;
  final Thread caller = Thread.currentThread();

  /** For a lock, it completes with the worker, which the calling thread has to perform. */
  final CompletableFuture<Worker> granted = new CompletableFuture<>();

  /** It completes when no work runs or will start, with what the call has to throw, or null. */
  final CompletableFuture<Throwable> left = new CompletableFuture<>();

  private final CompletableFuture<Void> released = new CompletableFuture<>();
  private final Work<?> work;
  private final boolean readyAtStart;
  private final ClassLoader classLoader = Thread.currentThread().getContextClassLoader();
  private final Semaphore wake = new Semaphore(0);
  private final Machine machine;
  private final Streams streams;
  private final Map<Run, Worker> workers = new HashMap<>();
  private CompletableFuture<Void> stallReport = CompletableFuture.completedFuture(null);
  private boolean joined;
  private boolean leaving;
  private boolean aborted; // The session ends without Close.
  private boolean lostAnswer; // An earlier request of this lock may have been granted.
  private long reportAt; // When to log that Open is refused, or 0 while it is not.
  private volatile long leftAt;
  private long warnAt = NEVER;
  private long endAt = NEVER;
  private Throwable result;

  Session(Client client, Open open, long margin, Work<?> work, boolean readyAtStart) {
    this.client = client;
    this.work = work;
    this.readyAtStart = readyAtStart;
    this.open =
        open.toBuilder()
            .setIncarnation(Names.incarnation())
            .setHostClock(client.hostClock)
            .setRandomRequestId(true)
            .build();
    isLock = open.getLock() != LockMode.LOCK_MODE_UNSPECIFIED;
    machine = new Machine(this.open, margin, () -> Names.random(16));
    machine.backoff = client.backoffs.getOrDefault(key(), Backoff.NONE);
    streams = new Streams(this, machine);
  }

  private List<String> key() {
    return List.of(open.getGroup(), open.getMember());
  }

  /** Changes the state, and has the loop act on it. */
  void update(LongConsumer change) {
    synchronized (this) {
      change.accept(client.clock.now());
    }
    wake.release();
  }

  /** Runs until the release is over. */
  void loop() {
    try {
      for (long next = 0; next != NEVER && !client.threads.pool.isShutdown(); ) {
        try {
          if (wake.tryAcquire(next - client.clock.now(), NANOSECONDS)) {
            wake.drainPermits();
          }
          next = step();
        } catch (InterruptedException e) {
          next = 0;
        } catch (RuntimeException | Error e) {
          abort(e);
          next = 0;
        }
      }
      new Wait().briefly(stallReport, 500 * MS); // The program may exit next.
    } finally {
      end();
    }
  }

  /**
   * Stops the work after a failure of this thread, as for lack of memory or threads. After a second
   * one, nothing could be relied on to end the work in time.
   */
  private synchronized void abort(Throwable error) {
    if (aborted) {
      throw Failures.wrap(error);
    }
    aborted = true;
    leave(client.clock.now(), false, error);
    for (Worker worker : workers.values()) {
      worker.signal.stop("the SDK's thread has failed");
    }
  }

  private synchronized void end() {
    if (!workers.isEmpty()) {
      try {
        Exit.killAndHalt(client);
      } finally {
        Runtime.getRuntime().halt(Exit.STATUS); // Even loading a class can fail.
      }
    }
    client.sessions.remove(this);
    left.complete(result);
    released.complete(null);
    if (leftAt != 0) {
      client.releasing.decrementAndGet();
    }
    streams.close();
  }

  /** Returns the time of the next step, or NEVER. */
  private synchronized long step() {
    long now = client.clock.now();
    if (!aborted) {
      streams.attemptIfDue(now);
    }
    machine.wallOffset = System.currentTimeMillis() * MS - now;
    Output out = machine.step(now);
    directWork(now, out);
    if (out.left && leftAt == 0) {
      beginRelease(now);
    }
    if (out.done || now > endAt || (out.left && (aborted || streams.closeIfUnused()))) {
      return NEVER;
    }
    streams.send(now, out);
    if (now >= warnAt) {
      warnAt = NEVER;
      warn("no node has confirmed the release, so others may have to wait for the lease");
    }
    long next = Math.min(out.wake, now + (workers.isEmpty() ? SECOND : POLL_INTERVAL));
    return aborted ? next : Math.min(next, streams.attemptAt);
  }

  private void beginRelease(long now) {
    leftAt = now;
    warnAt = now + SECOND;
    endAt = now + (client.releasing.incrementAndGet() > MAX_RELEASING ? CLOSE_WAIT : CLOSE_RETRIES);
    client.backoffs.put(key(), machine.backoff);
    client.backoffs.values().removeIf(backoff -> backoff.isOver(now));
    left.complete(result);
  }

  /** Waits for the nodes' confirmation, so that the caller's next use finds the lock free. */
  void awaitRelease(long limit) {
    try (Wait wait = new Wait(Urgency.URGENT, Urgency.URGENT)) {
      wait.briefly(released, leftAt + limit - client.clock.now());
    }
  }

  private void directWork(long now, Output out) {
    if (out.overdue != null) {
      Exit.halt(this, out.overdue, streams.answering());
    }
    for (Run run : out.stop) {
      if (workers.containsKey(run)) {
        workers.get(run).signal.stop(run.cause);
        client.log.info("stopping the work" + about(run) + " cause=" + run.cause);
      }
    }
    for (Run run : out.start) {
      start(now, run);
    }
    for (Run run : out.urgencies) {
      Wait.setUrgency(run, workers.get(run).thread, run.urgency);
      if (run.urgency == Urgency.CRITICAL) {
        Exit.prepare(client.threads);
      }
    }
    out.warnings.forEach(this::warn);
    if (out.stalled != null) {
      stallReport = client.threads.submit(() -> reportStall(out.stalled, out.stall));
    }
  }

  private void start(long now, Run run) {
    Worker worker = new Worker(this, run);
    workers.put(run, worker);
    if (isLock) {
      worker.thread = caller;
      granted.complete(worker); // A lock is granted only once.
      return;
    }
    client.log.info("starting the work" + about(run));
    try {
      worker.thread = client.threads.create(() -> worker.perform(work));
      worker.thread.setName("coord-" + open.getGroup() + "-" + run.slot);
      worker.thread.setDaemon(false); // The threads that the work starts inherit that.
      worker.thread.setContextClassLoader(classLoader);
      worker.thread.start();
    } catch (OutOfMemoryError e) {
      stopped(now, worker, e);
      wake.release();
    }
    if (readyAtStart) {
      machine.ready(run);
      wake.release();
    }
  }

  void ready(Run run) {
    update(now -> machine.ready(run));
  }

  /** The failure is what the work has thrown, or null. */
  void stopped(Worker worker, Throwable failure) {
    boolean cancelled = Worker.isCancellation(failure); // That calls the application's code.
    synchronized (this) {
      boolean told = stopped(client.clock.now(), worker, failure);
      if (told && failure != null && !cancelled) {
        if (leaving) {
          result = result == null ? failure : result;
        } else {
          client.log.warn("the work failed while it stopped" + about(worker.run), failure);
        }
      }
    }
    wake.release();
  }

  /** Reports whether it was a member's work, and had to stop. */
  private boolean stopped(long now, Worker worker, Throwable failure) {
    String lost = machine.stopped(now, worker.run);
    lost = lost == null ? worker.signal.cause() : lost;
    workers.remove(worker.run);
    Wait.setUrgency(worker.run, null, Urgency.NONE);
    worker.signal.end();
    if (isLock && lost != null && !(failure instanceof Error)) {
      leave(now, false, new CoordException.Lost("the job was stopped: " + lost, failure));
    } else if (isLock || lost == null) {
      if (!isLock && failure != null && !leaving) {
        machine.fail(now, worker.run, "the work returned an error"); // Its text may have secrets.
      }
      leave(now, false, failure);
    }
    return !isLock && lost != null;
  }

  private void leave(long now, boolean drain, Throwable error) {
    leaving = true;
    result = result == null ? error : result;
    machine.leave(now, drain);
    if (machine.isOpening()) {
      streams.await(now);
    }
  }

  /** The caller waits no longer. A lock that is granted already stays so. */
  void cancel(Throwable error) {
    update(
        now -> {
          if (!leaving && !granted.isDone()) {
            leave(now, !isLock, error);
          }
        });
  }

  /** Tells a lock that is held from nodes that do not answer. */
  synchronized CoordException timeout() {
    if (machine.isQueued(client.clock.now())) {
      return new CoordException.Locked("the lock is not free: the timeout has passed", null);
    }
    return CoordException.timeout(streams.failures.last);
  }

  synchronized boolean hasJoined() {
    return joined;
  }

  synchronized List<Worker> workers() {
    return List.copyOf(workers.values());
  }

  /** All endpoints refuse this client. */
  void refused(long now, CoordException refusal) {
    if (!joined && !leaving) {
      aborted = true; // No node would accept a withdrawal either.
      leave(now, false, refusal);
    }
  }

  void receive(long now, Streams.Link link, SessionResponse response) {
    if (!machine.receive(now, response)) {
      return;
    }
    if (response.hasOpenFailed()) {
      openFailed(now, link, response.getOpenFailed());
      return;
    }
    streams.answered(link);
    if (response.hasOpened()) {
      opened(now, response.getOpened());
    }
    client.cluster.stayFor(machine.deadline() - now);
  }

  private void opened(long now, Opened opened) {
    joined = true;
    reportAt = 0;
    long leaseMs = Time.of(opened.getLease()) / MS;
    if (!isLock) {
      client.log.info("joined the group" + about(null) + " lease=" + leaseMs + "ms");
    } else if (!opened.getLock() || (open.hasMinHold() && !opened.getHasMinHold())) {
      leave(now, false, new CoordException("upgrade all nodes for this lock", null));
    } else if (leaseMs < Time.of(open.getLease()) / MS) {
      warn(
          "the lock's lease does not apply: "
              + "set the lease of its permanent group, or upgrade all nodes");
    }
  }

  private void openFailed(long now, Streams.Link link, OpenFailed failure) {
    String reason = failure.getReason();
    var error = CoordException.ofNode(reason, failure.getMessage(), failure.getMetadataMap());
    if (Machine.isUndecided(failure)) {
      streams.failed(now, link, error);
      return;
    }
    streams.reset();
    streams.failures.last = error;
    String holder = failure.getMetadataOrDefault("holder", "");
    lostAnswer |= joined || reason.equals("SESSION_LOST") || reason.equals("ALREADY_EXISTS");
    if (leaving || reason.equals("SESSION_LOST") || holder.equals(open.getMember())) {
      return;
    }
    if (error instanceof CoordException.Locked && holder.isEmpty() && lostAnswer) {
      // Locked would mean that another host does the job.
      String text = "the lock was granted, but the answer was lost, and it is still blocked: see ";
      text += "`coordctl explain " + open.getGroup() + "`";
      leave(now, false, new CoordException.Unavailable(text, null));
    } else if (!reason.equals("ALREADY_EXISTS") && (isLock || !joined)) {
      leave(now, false, error);
    } else if (reportAt == 0) { // After a crash, its own session has the ID for one more lease.
      reportAt = now + Long.parseLong(failure.getMetadataOrDefault("lease_ms", "0")) * MS;
    } else if (now > reportAt) {
      reportAt = now + 30 * SECOND;
      String text = "cannot join the group, and keeps trying" + about(null);
      client.log.error(text + " error=" + error.getMessage(), null);
    }
  }

  private void reportStall(Run run, long stall) throws InterruptedException {
    String reason =
        "its process stalled for "
            + stall / MS
            + " ms (the process was stopped, collected garbage or got no CPU)";
    String remedy = ": check the load of this host, or raise the lease";
    client.log.error("the member lost its lease because " + reason + remedy + about(run), null);
    for (int i = 0; i < 5 && !reportLoss(client.discovery.first(), run, reason); i++) {
      Thread.sleep(1000);
    }
  }

  /** Has the history say why a term has ended, and reports whether a node has answered. */
  boolean reportLoss(String endpoint, Run run, String reason) throws InterruptedException {
    var loss = Loss.newBuilder().setGroup(open.getGroup()).setMember(open.getMember());
    loss.setSessionId(run.session).setReason(reason);
    loss.setSlotTerm(SlotTerm.newBuilder().setSlot(run.slot).setTerm(run.term));
    var request = HeartbeatRequest.newBuilder().setLoss(loss).build();
    try (var call = new Call<>(client, Call.HEARTBEAT, new Wait())) {
      call.start(endpoint, client.cluster.metadata(), request).next(10 * SECOND);
      return true;
    } catch (CoordException e) {
      return false;
    }
  }

  private void warn(String text) {
    client.log.warn(text + about(null));
  }

  /** The end of a log record. The run may be null. */
  String about(Run run) {
    String member = ": group=" + open.getGroup() + " member=" + open.getMember();
    return run == null ? member : member + " slot=" + run.slot + " term=" + run.term;
  }
}
