export const EXPIRED = 'the lease was not renewed in time'
export const LEAVING = 'the member is leaving'

/** How soon work that has to stop will end the process. A renewal can lower it. */
export enum Urgency {
  None,
  /** At most a stop margin is left. */
  Urgent,
  /** A third of that is left. */
  Critical,
}

/** The work under one term, from its start until it has settled. */
export class Run {
  /** Why the work has to stop; undefined while it may go on. It is set only once. */
  cause: string | undefined
  urgency = Urgency.None
  /** The session has lost the slot, so renewals do not move the deadline. */
  revoked = false
  /** Why the nodes have asked for the slot, if they have. */
  requested: string | undefined
  /** When the release timeout begins. */
  timeoutFrom = 0
  /** Set if the process did not run between the time to stop and the deadline. */
  graceEnd = 0
  ready = false
  /** The first heartbeat that reported it as ready, or 0. */
  takenIn = 0

  constructor(
    readonly session: Buffer,
    readonly slot: number,
    readonly term: bigint,
    /** The successor may start then. */
    public deadline: number,
    /** That of the session which got the term. */
    readonly margin: number,
  ) {}

  /** Until when a piece of work may begin (rules 1 and 15). */
  get stopAt(): number {
    return this.cause === undefined ? this.deadline - this.margin : 0
  }

  /** It leaves the process time to end before the deadline. */
  get exitAt(): number {
    return this.deadline - this.margin / 15
  }
}
