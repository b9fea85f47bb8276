package invalid.coord;

import com.google.protobuf.ByteString;

/** The work under one term, from its start until it has returned. Only a Machine changes it. */
final class Run {
  /** How soon work that has to stop will end the process. A renewal can lower it. */
  enum Urgency {
    NONE,
    /** At most a stop margin is left. */
    URGENT,
    /** A third of that is left. */
    CRITICAL,
    /** No work reaches this. */
    NEVER
  }

  final ByteString session;
  final int slot;
  final long term;

  /** The slot, for a lookup that allocates nothing. */
  final Integer key;

  /** That of the session which got the term. */
  final long margin;

  /** Why the work has to stop, or null while it may go on. It is set only once. */
  volatile String cause;

  /** The successor may start then. */
  volatile long deadline;

  Urgency urgency = Urgency.NONE;

  /** The process has to end, because the work has not stopped (rule 13). */
  boolean overdue;

  /** The session has lost the slot, so renewals do not move the deadline. */
  boolean revoked;

  /** Why the nodes have asked for the slot, or null. */
  String requested;

  /** When the release timeout begins. */
  long timeoutFrom;

  /** Set if the process did not run between the time to stop and the deadline. */
  long graceEnd;

  /** For how long the process has run since the work had to stop. */
  long ranSinceStop;

  /** Since when the deadline has passed although the work has hardly run, or NEVER. */
  long lateSince = Time.NEVER;

  boolean ready;

  /** The first heartbeat that reported it as ready, or 0. */
  long takenIn;

  Run(ByteString session, int slot, long term, long deadline, long margin) {
    this.session = session;
    this.slot = slot;
    key = slot;
    this.term = term;
    this.deadline = deadline;
    this.margin = margin;
  }

  /** Whether a piece of work may begin (rules 1 and 15). */
  boolean isValid(long now) {
    return now < deadline - margin && cause == null;
  }

  /** Leaves the process time to end before the deadline. */
  long exitAt() {
    return deadline - margin / 15;
  }
}
