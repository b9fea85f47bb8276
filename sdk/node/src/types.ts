/** The right to work under one term. For unit tests, `coordSDK/testing` makes one. */
export interface Grant {
  /**
   * The fencing token, which grows with each grant of the slot and is below 2^63. Send it with
   * every write, so that the resource can refuse a process that was frozen.
   */
  readonly term: bigint
  /** The index of the slot, which is 0 in a group with one primary. */
  readonly slot: number
  /** Aborted when the work has to stop. Its `reason` says why. */
  readonly signal: AbortSignal
  /**
   * Whether a piece of work may begin. Unlike `signal`, it reads the clock, so it is right even
   * just after a freeze and while the event loop is blocked. Once false, it stays false.
   */
  readonly valid: () => boolean
  /** Lets callers be sent to a member that has set `reportsReady`. */
  readonly ready: () => void
}

/**
 * What only one instance may do. When the grant's signal is aborted, it must stop, wait for
 * whatever it has started, and settle. The successor may start as soon as it has.
 *
 * If it still runs just before its lease ends, or for the group's release timeout after it lost its
 * term, the process kills its descendants and exits with status 70.
 */
export type Work<T> = (grant: Grant) => T | PromiseLike<T>

/**
 * The owner of a group's slot 0. It may be out of date, so it tells where to send a request and
 * never permits a write.
 */
export interface Primary {
  readonly member: string
  readonly address: string
  readonly term: bigint
  /** False while the owner starts, fails or hands over. Send it no requests then. */
  readonly serving: boolean
}

/** One instance of a service. */
export interface Member {
  group: string
  /** Each instance needs an id of its own. */
  id: string
  /** Where callers and routers reach this instance, as host:port. */
  address?: string
  /** Like `region` and `labels`, it describes the instance for the group's policy and operators. */
  zone?: string
  region?: string
  labels?: Readonly<Record<string, string>>
  /** Ranks the candidates. A higher one is preferred. */
  priority?: number
  /**
   * How long before the end of an unrenewed lease the work is told to stop. It is a quarter of the
   * lease by default, and at most half.
   */
  stopMarginMs?: number
  /** Keeps callers away in each term until the work calls `grant.ready()`. */
  reportsReady?: boolean
  /** Makes the member leave the group. */
  signal?: AbortSignal
}

/** A lock, and how to wait for it. */
export interface Lock {
  /** It has 1 to 512 bytes in UTF-8, and means the same lock in all SDKs and `coordctl lock`. */
  name: string
  /** Makes a temporary group if none has this name. */
  create?: boolean
  /** Fails with `LOCKED` unless the lock is free. */
  noWait?: boolean
  /**
   * Limits the wait for the nodes and the lock, but not the work. 0 means `noWait`. By default, the
   * nodes have 30 s for their first answer, and the wait for the lock has no limit.
   */
  timeoutMs?: number
  /** Keeps others out for this long after the grant, even if the work ends sooner. */
  minHoldMs?: number
  /** As for a member. */
  stopMarginMs?: number
  /**
   * By default the larger of 15 s and the cluster's `lease_default`, and at most its `lease_max`. A
   * longer one outlasts longer outages and gives the work more time to stop, but a crashed holder
   * blocks the lock that long. It needs `create`. A permanent group keeps its own lease.
   */
  leaseMs?: number
  /** Ends the wait, or asks the work to stop. The lock stays held until the work has. */
  signal?: AbortSignal
}
