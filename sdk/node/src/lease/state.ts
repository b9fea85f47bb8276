// The state of a Machine. Times are readings of the member's clock, so 0 is always in the past.

import { createHash } from 'node:crypto'

import type { Opened__Output } from '../../generated/coord/api/v1/Opened'
import type { Roles__Output } from '../../generated/coord/api/v1/Roles'
import type { SessionRequest } from '../../generated/coord/api/v1/SessionRequest'
import type { WithdrawRequest } from '../../generated/coord/api/v1/WithdrawRequest'
import { SLOWEST_RATE } from '../clock'
import { milliseconds } from './durations'
import type { Run } from './run'

export class Slot {
  /** The highest terms seen and given up. They never decrease, also across sessions. */
  highest = 0n
  givenUp = 0n
  /** The current session's term according to the nodes, or 0. */
  owned = 0n
  run: Run | undefined
  /** It was stopped for lack of a renewal. One before the deadline saves its term. */
  suspended: Run | undefined
  /** When Released is due again for `owned`. */
  releaseAt = 0
  /** The start of the lease with which `owned` ran out, or 0. */
  unrenewedSince = 0

  giveUp(term: bigint): void {
    if (term > this.givenUp) this.givenUp = term
  }
}

/** It takes the member out of the targets of routers that spread callers. */
export interface Withdrawal {
  /** It ends with this work, or else with the session. */
  run: Run | undefined
  /** The end of the wait for the routers. */
  until: number
}

/** All that ends with a session. */
export class Session {
  readonly id: Buffer
  /** The lease, less what the member's clock may be slow. */
  readonly length: number
  readonly margin: number
  readonly interval: number
  /** 0 until a heartbeat is acknowledged. */
  deadline = 0
  /** Unacknowledged heartbeats, oldest first. `index` is that of the latest roles at the time. */
  sent: { sequence: number; at: number; index: bigint }[] = []
  /** The last heartbeat that is known to be in the nodes' log. */
  committed = 0
  beatAt = 0
  lastBeat = 0
  /** The latest `Acks.heartbeat_steps`. */
  steps = 0
  roles: Roles__Output | undefined
  /** The longest that any roles had. */
  prepareTimeout = 0
  withdrawal: Withdrawal | undefined

  constructor(
    opened: Opened__Output,
    readonly openedAt: number,
    wantedMargin: number | undefined,
  ) {
    const lease = milliseconds(opened.lease)
    this.id = opened.sessionId
    this.length = Math.floor(lease * (1 - opened.maxClockDriftPpm / 1e6) * SLOWEST_RATE)
    this.margin = Math.min(wantedMargin || lease / 4, lease / 2)
    // What the clock takes off the lease comes out of the interval, not the time for a renewal.
    const longest = ((lease - this.margin) * 4) / 9 - lease * (1 - SLOWEST_RATE)
    this.interval = Math.min(milliseconds(opened.heartbeat), Math.round(longest))
  }

  get rolesIndex(): bigint {
    return BigInt(this.roles?.index ?? 0)
  }

  isLive(now: number): boolean {
    return now < Math.max(this.deadline, this.openedAt + this.length)
  }

  /** The time from a heartbeat to the next. It is at most the interval, whatever the wall shows. */
  untilOwnStep(wall: number): number {
    const { interval, steps } = this
    const step = steps && Math.floor(interval / steps)
    if (step <= 0) return interval
    const turn = createHash('sha256').update(this.id).digest().readUInt32BE() % steps
    const period = steps * step
    const rounding = 2 // A timer may seem this early on the wall clock.
    const late = ((((wall - turn * step + rounding) % period) + period) % period) - rounding
    // A node would count an earlier one as excess.
    return Math.max(period - Math.max(late, 0), interval / 3)
  }

  /** It keeps a gap, because nodes delay heartbeats that are too frequent. */
  beatSoon(): void {
    this.beatAt = Math.min(this.beatAt, this.lastBeat + 50)
  }
}

/** What the caller of `Machine.step` has to do. */
export class Output {
  /** End the process, because this work has not stopped (rule 13). */
  overdue: Run | undefined
  readonly stop: Run[] = []
  readonly start: Run[] = []
  /** Their urgency has changed. */
  readonly urgencies: Run[] = []
  /** Its term was lost because `step` was not called for so long. */
  stalled: { run: Run; ms: number } | undefined
  readonly send: SessionRequest[] = []
  /** One of those needs an answer. See `Machine.patience`. */
  awaits = false
  /** Make this call, and report with `Machine.drained`. */
  withdraw: WithdrawRequest | undefined
  readonly warnings: string[] = []
  /** No work runs or will start. */
  left = false
  /** Also, the nodes have no session of the member. */
  done = false
  /** Call `step` again by then. */
  wake = Infinity
}
