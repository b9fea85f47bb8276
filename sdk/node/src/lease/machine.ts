// Decides when a member may work, when it must stop, and what it sends. It does no I/O and reads no
// clock. The numbers of rules are those of docs/reference/protocol.md.

import type { Open } from '../../generated/coord/api/v1/Open'
import type { Opened__Output } from '../../generated/coord/api/v1/Opened'
import type { OpenFailed__Output } from '../../generated/coord/api/v1/OpenFailed'
import type { ReleaseRequested__Output } from '../../generated/coord/api/v1/ReleaseRequested'
import type { Roles__Output } from '../../generated/coord/api/v1/Roles'
import type { SessionRequest } from '../../generated/coord/api/v1/SessionRequest'
import type { SessionResponse__Output } from '../../generated/coord/api/v1/SessionResponse'
import type { SlotTerm } from '../../generated/coord/api/v1/SlotTerm'
import type { WithdrawRequest } from '../../generated/coord/api/v1/WithdrawRequest'
import { Backoff } from './backoff'
import { duration, milliseconds } from './durations'
import { EXPIRED, LEAVING, Run, Urgency } from './run'
import { Output, Session, Slot } from './state'

/** For Close, Handover and Withdraw. */
const REPEAT_MS = 200
/** In one message. Nodes accept 256 KiB. */
const MAX_TERMS = 10_000
const UNDECIDED = 'OUTCOME_UNKNOWN UNAVAILABLE NOT_LEADER PERMISSION_DENIED UNAUTHENTICATED'.split(
  ' ',
)

/** Whether an Open may still take effect after this failure. */
export const isUndecided = ({ reason, metadata }: OpenFailed__Output): boolean =>
  // With a group, TOO_MUCH is the limit on temporary groups.
  reason === 'TOO_MUCH' ? !metadata.group : UNDECIDED.includes(reason)

/** One member, or one use of a lock, through all its sessions. Call `step` after any change. */
export class Machine {
  /** How far the wall clock is ahead of the member's. It only aligns heartbeats. */
  wallOffset = 0
  /** The group's, once the nodes have sent it. */
  releaseTimeout = 10_000
  private session: Session | undefined
  /** Set from the first sending of an Open until it is decided. */
  private requestId = ''
  private resumeToken: Buffer | undefined
  private openAt = 0
  /** The latest sessions. */
  private ended: Buffer[] = []
  /** An ended session that the nodes keep until they get Close. */
  private closing: Buffer | undefined
  private sequence = 0
  private readonly slots = new Map<number, Slot>()
  /** How many slots have a run. */
  private running = 0
  private repeatAt = 0
  /** When `leave` was first called, or 0. */
  private leftAt = 0
  /** The member waits for routers before it leaves. */
  private drains = false
  /** Its release comes before Close, so that the nodes record a failure. */
  private failed: Run | undefined
  private steppedAt = 0
  private out = new Output()

  constructor(
    private readonly open: Open,
    private readonly wantedMargin: number | undefined,
    /** It must return unique strings (rule 16). */
    private readonly newId: () => string,
    /** The caller may carry it over from the same member's previous machine. */
    readonly backoff = new Backoff(),
  ) {}

  /** The end of the lease, or 0. */
  get deadline(): number {
    return this.session?.deadline ?? 0
  }

  /** Whether an Open is undecided. */
  get opening(): boolean {
    return this.requestId !== ''
  }

  /** Whether the nodes renew the session, and have said that it owns nothing. */
  isQueued(now: number): boolean {
    return this.session?.roles?.owned.length === 0 && this.session.isLive(now)
  }

  // Messages from the nodes.

  /** Returns whether the message answers a pending Open, heartbeat or Close. */
  receive(now: number, response: SessionResponse__Output): boolean {
    const { opened, openFailed, acks, roles, releaseRequested, closed } = response
    const { session } = this
    if (opened) return this.opened(now, opened)
    if (openFailed) return this.openFailed(now, openFailed)
    if (closed && this.running === 0 && this.closing?.equals(closed.sessionId)) {
      this.closing = undefined
      return true
    }
    if (!session) return false
    const isOwn = ({ sessionId }: { sessionId: Buffer }): boolean => session.id.equals(sessionId)
    if (acks) {
      session.steps = acks.heartbeatSteps
      const index = BigInt(response.header?.appliedIndex ?? 0)
      return acks.acks.some((ack) => isOwn(ack) && this.renew(now, session, +ack.sequence, index))
    }
    if (roles && isOwn(roles) && BigInt(roles.index) >= session.rolesIndex) {
      this.setRoles(now, session, roles)
    } else if (releaseRequested && isOwn(releaseRequested)) {
      this.releaseRequested(now, releaseRequested)
    } else if (closed && isOwn(closed)) {
      const why = closed.reason || closed.cause || 'the session has ended'
      this.out.warnings.push(`the session has ended: ${why}`)
      this.end(now, session, why, closed.cause === 'refused')
      return true
    }
    return false
  }

  private opened(now: number, opened: Opened__Output): boolean {
    const { session, wantedMargin = 0 } = this
    if ([session?.id, ...this.ended].some((id) => id?.equals(opened.sessionId))) return false
    if (session) this.end(now, session, 'a newer session has replaced this one', false)
    const lease = milliseconds(opened.lease)
    if (wantedMargin > lease / 2) {
      const text = `stopMarginMs is cut to half of the lease of ${lease} ms: raise the group's lease`
      this.out.warnings.push(text)
    }
    this.session = new Session(opened, now, wantedMargin)
    this.closing = undefined
    this.requestId = ''
    this.resumeToken = opened.resumeToken
    return true
  }

  private openFailed(now: number, failed: OpenFailed__Output): boolean {
    if (!this.opening || failed.requestId !== this.requestId) return false
    if (!isUndecided(failed)) {
      this.requestId = ''
      this.openAt = failed.reason === 'SESSION_LOST' ? now : now + 500
    }
    return true
  }

  private renew(now: number, session: Session, sequence: number, index: bigint): boolean {
    const beat = session.sent.find((one) => one.sequence === sequence)
    if (!beat) return false
    if (index > 0 && index < beat.index) {
      this.end(now, session, 'the nodes have gone back to an old copy of their data', true)
      return true
    }
    for (const slot of this.slots.values()) this.expire(now, slot)
    session.deadline = beat.at + session.length // Rule 4.
    session.sent = session.sent.filter((one) => one.sequence > sequence)
    if (index > 0) session.committed = sequence // Otherwise the nodes have only vouched for it.
    for (const { run } of this.slots.values()) {
      if (run && !run.revoked) run.deadline = session.deadline
    }
    return true
  }

  private slot(index: number): Slot {
    if (!this.slots.has(index)) this.slots.set(index, new Slot())
    return this.slots.get(index)!
  }

  private setRoles(now: number, session: Session, roles: Roles__Output): void {
    if (roles.failsafe && !session.roles?.failsafe && !this.open.lock) {
      this.out.warnings.push(
        'the group is in failsafe mode, which the Node.js SDK lacks: this member cannot take over until that is turned off',
      )
    }
    session.roles = roles
    session.prepareTimeout = Math.max(session.prepareTimeout, milliseconds(roles.prepareTimeout))
    this.releaseTimeout = milliseconds(roles.releaseTimeout) || this.releaseTimeout
    const owned = new Map(roles.owned.map((one) => [this.slot(one.slot), BigInt(one.term)]))
    for (const slot of this.slots.values()) {
      this.setOwned(now, slot, owned.get(slot) ?? 0n, 'the nodes have taken the slot away')
    }
  }

  private setOwned(now: number, slot: Slot, term: bigint, why: string): void {
    if (term === slot.owned) return
    this.expire(now, slot)
    if (slot.suspended) slot.giveUp(slot.suspended.term)
    if (slot.run) {
      slot.run.revoked = true
      this.giveUp(now, slot.run, why)
    }
    slot.suspended = undefined
    slot.owned = term
    slot.releaseAt = slot.unrenewedSince = 0
    if (term > slot.highest) slot.highest = term
    if (term > 0 && term < slot.highest) {
      slot.giveUp(term) // Rule 12.
      const reason = `refused term ${term} after term ${slot.highest}: the cluster may have lost data`
      this.backoff.add(now, reason)
      this.out.warnings.push(reason)
      this.session?.beatSoon()
    }
  }

  private releaseRequested(now: number, request: ReleaseRequested__Output): void {
    const slot = this.slot(request.slotTerm?.slot ?? 0)
    const term = BigInt(request.slotTerm?.term ?? 0)
    if (term < slot.highest || term <= slot.givenUp) return
    const why = request.reason || 'the nodes have asked for the slot'
    this.releaseTimeout = milliseconds(request.timeout) || this.releaseTimeout
    this.setOwned(now, slot, term, why)
    slot.giveUp(term)
    if (slot.run) slot.run.requested = why
  }

  private end(now: number, session: Session, why: string, needsClose: boolean): void {
    for (const slot of this.slots.values()) this.setOwned(now, slot, 0n, why)
    if (needsClose) this.closing = session.id
    this.ended = [...this.ended, session.id].slice(-16)
    this.session = undefined
    this.openAt = this.repeatAt = 0
  }

  // Stopping work.

  /** Stops work at its margin (rule 15), and gives its term up at the deadline (rule 5). */
  private expire(now: number, slot: Slot): void {
    const { session, steppedAt } = this
    if (slot.run && !slot.run.cause && this.due(now, slot.run.stopAt)) this.lapse(now, slot.run)
    const run = slot.suspended
    if (!run || !session || !this.due(now, session.deadline)) return
    const { deadline, length, interval, margin } = session
    slot.giveUp(run.term)
    slot.suspended = undefined
    slot.unrenewedSince = deadline - length
    if (deadline - steppedAt >= (length - interval) / 2 && steppedAt < deadline - margin) {
      this.out.stalled = { run, ms: now - steppedAt }
    }
  }

  /** Stops work for lack of a renewal, without giving its term up yet. */
  lapse(now: number, run: Run): void {
    if (run.cause) return
    this.stop(now, run, EXPIRED)
    this.slot(run.slot).suspended = run
    run.timeoutFrom = Math.max(now, run.deadline)
  }

  private giveUp(now: number, run: Run, cause: string): void {
    if (run.cause) return
    this.slot(run.slot).giveUp(run.term) // Rule 6.
    this.stop(now, run, cause)
  }

  private stop(now: number, run: Run, cause: string): void {
    run.cause = cause
    run.timeoutFrom = now
    if (now >= run.exitAt) run.graceEnd = now + run.margin
    this.out.stop.push(run)
  }

  /** Applies rule 13 to work that has to stop. */
  private superviseStop(now: number, run: Run): void {
    let exitAt = Math.max(run.exitAt, run.graceEnd)
    let period = run.margin
    if (this.open.lock && run.cause === EXPIRED && !run.revoked && !run.requested) {
      // A lock whose session has survived an outage keeps others out for as long as it is renewed.
      run.timeoutFrom = run.deadline
    } else if (run.timeoutFrom + this.releaseTimeout < exitAt) {
      exitAt = run.timeoutFrom + this.releaseTimeout
      period = Math.min(period, this.releaseTimeout / 2)
    }
    let urgency = this.due(now, exitAt - period) ? Urgency.Urgent : Urgency.None
    if (this.due(now, exitAt - period / 3)) urgency = Urgency.Critical
    if (urgency !== run.urgency) this.out.urgencies.push(run)
    run.urgency = urgency
    if (this.due(now, exitAt)) this.out.overdue = run
  }

  // Events in the process.

  /** Records that callers may be sent to the work. */
  ready(run: Run): void {
    if (!run.ready) this.session?.beatSoon()
    run.ready = true
  }

  /** Records that the work has settled. The result is why it had to, if it had to. */
  stopped(now: number, run: Run): string | undefined {
    const slot = this.slot(run.slot)
    this.expire(now, slot)
    const { cause } = run
    this.giveUp(now, run, LEAVING)
    slot.run = undefined
    this.running--
    return cause
  }

  /** Leaves because work has failed. Call it after `stopped`. */
  fail(now: number, run: Run, reason: string): void {
    this.backoff.add(now, reason)
    this.failed = run
    if (this.session) this.session.beatAt = 0
    this.leave(now, false)
  }

  /**
   * Records that the event loop has not run for so long. Heartbeats do not depend on it, so a member
   * that can serve nobody would otherwise stay primary for ever. A lock's job may just be
   * synchronous, so the caller withdraws only one that has not begun.
   */
  blocked(now: number, ms: number): void {
    if (this.open.lock || ms < this.releaseTimeout) return
    const reason = "its event loop is blocked for longer than the group's release_timeout"
    if (this.backoff.reason !== reason)
      this.out.warnings.push(`the member takes no term while ${reason}`)
    this.backoff.add(now, reason)
    for (const slot of this.slots.values()) {
      if (slot.run) this.giveUp(now, slot.run, reason)
      slot.giveUp(slot.owned)
    }
  }

  /** Stops all work and then closes the session. With `drain`, it first waits for the routers. */
  leave(now: number, drain: boolean): void {
    this.drains = drain && (this.drains || !this.leftAt)
    this.leftAt ||= now
  }

  /** Makes everything that is unanswered due, for another stream. */
  resend(): void {
    if (this.session) this.session.beatAt = 0
    if (this.opening) this.openAt = 0
    this.repeatAt = 0
    for (const slot of this.slots.values()) slot.releaseAt = 0
  }

  /** Records that the answer to the request gives no reason to wait. */
  drained(request: WithdrawRequest): void {
    const withdrawal = this.session?.withdrawal
    const same = request.sessionId === this.session?.id
    if (withdrawal && same && request.term === String(withdrawal.run?.term ?? 0))
      withdrawal.until = 0
  }

  // What is due.

  step(now: number): Output {
    const { out } = this
    out.wake = Infinity
    this.stopAsPlanned(now)
    for (const [index, slot] of this.slots) {
      this.expire(now, slot)
      this.startIfDue(now, index, slot)
      if (slot.run?.cause) this.superviseStop(now, slot.run)
    }
    out.left = this.leftAt > 0 && !this.drains && this.running === 0
    const { failed } = this
    if (
      failed &&
      (this.slot(failed.slot).owned !== failed.term || this.due(now, failed.timeoutFrom + 1000))
    ) {
      this.failed = undefined
    }
    if (out.left && this.session && !this.failed)
      this.end(now, this.session, 'the member has left', true)
    if (this.session) {
      this.sendHeartbeat(now, this.session)
      this.sendReleases(now, this.session)
      this.informRouters(now, this.session)
    } else if (this.running === 0) {
      this.closeOrOpen(now) // Rule 9.
    }
    this.out = new Output()
    this.steppedAt = now
    return out
  }

  /**
   * How long to wait for an answer before the next attempt on another stream. A round of attempts
   * fits between a regular heartbeat and the time to stop.
   */
  patience(now: number, attempts: number, round: number): number {
    const { session } = this
    const rounds = Math.floor(attempts / round)
    if (this.opening && !this.leftAt) return Math.min(2000 * 2 ** rounds, 30_000)
    if (!session) return 500 * 2 ** Math.min(rounds, 3)
    const usable = session.length - session.margin
    // A lock's waiters are many, and have no work to save.
    const waits = session.isLive(now) && this.open.lock && this.running === 0
    if (attempts === 0 || waits) return (usable * 2) / 9
    return session.isLive(now) ? usable / 3 / round : Math.min(4000, 2 * session.length)
  }

  /** Returns whether the time has come, and otherwise asks for a step then. */
  private due(now: number, at: number): boolean {
    if (now < at) this.out.wake = Math.min(this.out.wake, at)
    return now >= at
  }

  /** Like `due`, and schedules the next repetition. */
  private repeats(now: number): boolean {
    const due = this.due(now, this.repeatAt)
    if (due) this.due(now, (this.repeatAt = now + REPEAT_MS))
    return due
  }

  /** Whether a third of the lease is left, at the default margin. */
  private hasTime(now: number, { deadline, margin, length }: Session): boolean {
    return !this.due(now, deadline - margin - length / 12)
  }

  private ask(request: SessionRequest): void {
    this.out.send.push(request)
    this.out.awaits = true
  }

  private startIfDue(now: number, index: number, slot: Slot): void {
    const { session } = this
    if (!session || slot.run || slot.owned <= slot.givenUp || this.leftAt) return
    // A term that would have to stop in a moment waits for the next renewal.
    if (!this.hasTime(now, session) || !this.due(now, this.backoff.until)) return
    this.backoff.reason = ''
    slot.suspended = undefined
    slot.run = new Run(session.id, index, slot.owned, session.deadline, session.margin)
    this.running++
    this.out.start.push(slot.run)
  }

  private closeOrOpen(now: number): void {
    const { left } = this.out
    if (this.closing) {
      if (this.repeats(now)) this.ask({ close: { sessionId: this.closing } })
    } else if (left && !this.opening) {
      this.out.done = true
    } else if (this.due(now, this.openAt)) {
      const requestId = (this.requestId ||= this.newId())
      const { resumeToken } = this
      this.openAt = Infinity
      this.ask({
        open: { ...this.open, requestId, resumeToken, withdrawn: left, nofailover: left },
      })
    }
  }

  private sendHeartbeat(now: number, session: Session): void {
    if (!this.due(now, session.beatAt)) return
    const { backoff } = this
    const sequence = ++this.sequence // Rules 2 and 3.
    session.sent = [...session.sent, { sequence, at: now, index: session.rolesIndex }].slice(-64)
    session.lastBeat = now
    session.beatAt = Math.min(
      now + session.untilOwnStep(now + this.wallOffset),
      now < backoff.until ? backoff.until : Infinity,
    )
    this.due(now, session.beatAt)
    const taken: SlotTerm[] = []
    for (const { run } of this.slots.values()) {
      if (!run?.ready || run.cause || (run.takenIn && run.takenIn <= session.committed)) continue
      if (taken.length === MAX_TERMS) {
        run.takenIn = 0
        continue
      }
      run.takenIn ||= sequence
      taken.push({ slot: run.slot, term: String(run.term) })
    }
    const beat = { sessionId: session.id, sequence, taken, ...backoff.health(now) }
    this.ask({ beats: { beats: [beat] } })
  }

  private sendReleases(now: number, session: Session): void {
    // A release before Close could bring a healthy member the slot back.
    if (this.leftAt && !this.failed) return
    const batches = new Map<number, SlotTerm[]>()
    for (const [index, slot] of this.slots) {
      const { run, owned, givenUp, unrenewedSince: since } = slot
      if (run || !owned || owned > givenUp || !this.due(now, slot.releaseAt)) continue
      // After an outage, the nodes get the releases of all members.
      this.due(now, (slot.releaseAt = now + (since ? session.length : session.interval)))
      let slotTerms = batches.get(since)
      if (!slotTerms || slotTerms.length === MAX_TERMS) {
        batches.set(since, (slotTerms = []))
        const unrenewedFor = since ? duration(now - since) : null
        this.out.send.push({ released: { sessionId: session.id, slotTerms, unrenewedFor } })
      }
      slotTerms.push({ slot: index, term: String(owned) })
    }
  }

  // Routers.

  /**
   * Gives up terms because the member leaves or the nodes ask for them, once no router needs the
   * work any more. No wait delays the stop at the end of a lease.
   */
  private stopAsPlanned(now: number): void {
    const { session } = this
    if (!session) {
      this.drains = false
      return
    }
    const withdrawing = session.withdrawal?.run
    if (withdrawing && this.slot(withdrawing.slot).run !== withdrawing)
      session.withdrawal = undefined
    const held = [...this.slots.values()].flatMap(({ run }) => (run && !run.cause ? [run] : []))
    if (this.drains) {
      const blocksGroup = held.length === 0 && Boolean(session.roles?.owned.length)
      this.drains = !blocksGroup && (this.handsOver(now, session) || this.withdraws(now, session))
    }
    if (this.drains) return
    let left = held.length
    for (const run of held) {
      const isLast = left === 1 && (session.roles?.slotCount ?? 0) > 1
      if (this.leftAt) {
        this.giveUp(now, run, LEAVING)
      } else if (run.requested && !(isLast && this.withdraws(now, session, run))) {
        this.giveUp(now, run, run.requested)
        left--
      }
    }
  }

  /** Whether a leaving owner of slot 0 still waits for the request to release it. */
  private handsOver(now: number, session: Session): boolean {
    const { run } = this.slot(0)
    const timeout = milliseconds(session.roles?.drainTimeout)
    if (!run?.ready || run.cause || run.requested || !timeout) return false
    const until = this.leftAt + timeout + session.prepareTimeout + 1000
    return this.hasTime(now, session) && !this.due(now, until)
  }

  /** Begins a withdrawal if the group has routers, and returns whether to wait for them. */
  private withdraws(now: number, session: Session, run?: Run): boolean {
    const timeout = milliseconds(session.roles?.requestTimeout)
    if (!timeout || !this.hasTime(now, session)) return false
    if (!session.withdrawal) this.repeatAt = 0
    session.withdrawal = { run, until: session.withdrawal?.until ?? now + timeout + 2000 }
    return !this.due(now, session.withdrawal.until)
  }

  private informRouters(now: number, session: Session): void {
    const { id: sessionId, withdrawal, roles } = session
    const { owned } = this.slot(0)
    const prepared = owned > 0 && Boolean(roles?.prepareTimeout) // There is nothing to prepare.
    const leaving = !prepared && this.drains && this.handsOver(now, session)
    if (!(prepared || leaving || withdrawal) || !this.repeats(now)) return
    if (prepared || leaving) {
      this.out.send.push({ handover: { sessionId, term: String(owned), leaving, prepared } })
    }
    if (withdrawal) {
      const term = String(withdrawal.run?.term ?? 0)
      this.out.withdraw = { sessionId, term, stopping: now >= withdrawal.until }
    }
  }
}
