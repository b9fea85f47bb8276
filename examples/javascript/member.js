// A member of a group with one primary, for services that are not written in Python.
//
// The nodes decide who is primary; the member must know when to stop. The numbered rules are those
// of docs/reference/protocol.md. Messages only change the state, and `_step` then does what is due.

'use strict'

const { randomUUID } = require('node:crypto')
const { hostname } = require('node:os')
const { setTimeout: sleep } = require('node:timers/promises')
const grpc = require('@grpc/grpc-js')
const { now, missed, setDeadline, hostClock, hostClockFails, SLOWEST_RATE } = require('./clock')
const { Streams } = require('./streams')

const STEP_MS = 20
const PAUSE_MS = 100 // After a pause of the machine from this length on, the lease is renewed at once.
const OPEN_MS = 2000 // How long a node may take to answer Open. It doubles, up to OPEN_MAX_MS.
const OPEN_MAX_MS = 30000
const REOPEN_MS = 1000
const REPEAT_MS = 250 // For Handover and Close.
const CLOSE_MS = 500 // How long each node may take to confirm that the member has left.
const EXIT_MS = 100 // Work that does not stop is ended up to this long before the deadline.
const FAILED_MS = 10000 // How long the member takes no slot after it could not serve under a grant.
const UNDECIDED = ['UNAVAILABLE', 'NOT_LEADER', 'TOO_MUCH', 'OUTCOME_UNKNOWN', 'PERMISSION_DENIED']
const REMEMBERED = 64 // Unacknowledged heartbeats, and ended sessions.

const milliseconds = (span) => span ? Number(span.seconds) * 1000 + span.nanos / 1e6 : 0
const duration = (ms) => ({ seconds: Math.floor(ms / 1000), nanos: Math.floor(ms % 1000) * 1e6 })

/** All that ends with a session. A new one inherits neither lease nor terms. */
class Session {
  constructor (opened, stopMarginMs) {
    const lease = milliseconds(opened.lease)
    this.id = opened.session_id
    this.lease = lease * (1 - opened.max_clock_drift_ppm / 1e6) * SLOWEST_RATE
    this.exitMargin = Math.min(EXIT_MS, lease / 30)
    this.stopMargin = Math.min(stopMarginMs ?? lease / 4, lease / 2) // Rule 15.
    this.usable = this.lease - this.exitMargin - this.stopMargin // For work, after each heartbeat.
    this.heartbeat = Math.min(milliseconds(opened.heartbeat), this.usable / 3)
    this.openedAt = now()
    this.deadline = 0 // No lease until a heartbeat is acknowledged.
    this.sequence = 0
    this.sent = new Map() // Sequence -> the time, and the index of the roles at that time.
    this.roles = { index: '0', owned: [] }
    this.heartbeatAt = this.releaseAt = this.handoverAt = 0 // When each is sent next.
  }

  /** The term that the nodes have granted, or 0. */
  get granted () { return BigInt(this.roles.owned[0]?.term ?? 0) }

  /** When work that is still stopping is ended by force. */
  get exitAt () { return this.deadline - this.exitMargin }

  /** When the work is told to stop. */
  get stopAt () { return this.exitAt - this.stopMargin }

  /** By when a heartbeat has to be acknowledged. */
  get endsAt () { return this.deadline ? this.stopAt : this.openedAt + this.usable }

  isAtRisk () { return this.stopAt - now() <= this.lease / 12 }
}

class Member {
  /**
   * @param {string} group
   * @param {string} name unique in the group
   * @param {object} options
   * @param {string[]} options.endpoints host:port of every node
   * @param {(term: bigint) => void | Promise<void>} [options.onPromote] start working under this
   *   term; callers are sent to the member once this resolves. If it fails, the member steps down
   * @param {(term: bigint, why: string) => Promise<void>} [options.onDemote] stop the work; no
   *   other member is promoted before this resolves, as long as the lease is valid. If it fails or
   *   takes too long, the process exits
   * @param {number} [options.stopMarginMs] how long onDemote may take when the lease cannot be
   *   renewed: by default a quarter of the lease, and at most half
   * @param {string} [options.address] where clients reach the service
   * @param {string} [options.cluster] the only cluster to join, as ID or ID/UID
   * @param {grpc.ChannelCredentials | () => grpc.ChannelCredentials} [options.credentials] for TLS;
   *   a function is called for each connection, so it can return renewed ones
   * @param {string | () => string} [options.token] from `coordctl token`
   * @param {(error: Error) => void} [options.onError] a stream, joining, onPromote or the host
   *   clock failed; it is retried
   */
  constructor (group, name, options) {
    if (!options.endpoints?.length) throw new TypeError('options.endpoints must list the nodes as host:port')
    this.stopMarginMs = options.stopMarginMs
    if (!((this.stopMarginMs ?? 0) >= 0)) throw new TypeError('options.stopMarginMs must be 0 or more milliseconds')
    this.registration = {
      group,
      member: name,
      address: options.address,
      incarnation: `${hostname()} pid ${process.pid} ${randomUUID().slice(0, 8)}`,
      host_clock: hostClock,
      reports_serving: true
    }
    this.onError = options.onError || (() => {})
    this.onPromote = options.onPromote || (() => {})
    this.onDemote = options.onDemote || (async () => {})

    this.session = null
    this.ended = [] // The IDs of earlier sessions.
    this.request = null // The ID of the unanswered Open.
    this.openAt = this.openTimeouts = 0
    this.closing = null // The ID of a session that is to be closed.
    this.closeAt = 0

    this.term = 0n // The term held now, or 0.
    this.servingTerm = 0n // The newest term for which onPromote has resolved.
    this.highestTerm = 0n // The highest term that was ever granted to this member.
    this.givenUpTerm = 0n // The highest term that it must not accept again.
    this.expired = { term: 0n, renewedAt: 0 } // The newest term that ended with the lease.
    this.starting = null // The latest onPromote call.
    this.stopping = null // Set until the work has stopped.
    this.releaseTimeout = 10000 // Until a node reports the group's setting.
    this.failure = { until: 0, why: '' }
    this.clock = { missed: missed(), fails: false } // As of the last step.

    const credentials = options.credentials || grpc.credentials.createInsecure()
    this.streams = new Streams({ ...options, credentials }, {
      onMessage: (message, stream) => this._receive(message, stream),
      onConnect: () => this._resend(),
      onAttempt: (stream) => this._sendHeartbeat(stream),
      onError: (error) => this.onError(error),
      hasLease: () => now() < (this.session?.deadline ?? 0)
    })
    this.timer = setInterval(() => this._step(), STEP_MS)
  }

  /** Rule 1: true only while the lease outlasts the stop margin. Call it before each piece of work. */
  isPrimary () {
    return this.term !== 0n && now() < this.session.stopAt
  }

  /** Stops the work, then closes the session, so that the next primary need not wait for the lease. */
  leave () {
    return (this.leaving ||= this._leave())
  }

  async _leave () {
    await null // A callback that calls leave() finishes first.
    // Routers drain first. The nodes then ask for the slot, which ends the term.
    const roles = this.session?.roles
    if (this.term && roles.drain_timeout) {
      const wait = milliseconds(roles.drain_timeout) + 1000
      await until(() => !this.term || this.session.isAtRisk(), wait)
    }
    this._demote('leaving')
    await until(() => !this.stopping, Infinity)
    // An unanswered Open may still open a session, which has to be closed too.
    const hasLeft = () => !this.session && !this.closing && !this.request
    for (let tries = Math.max(2, this.streams.cluster.endpoints.length); tries > 0; tries--) {
      this._step()
      if (!await until(hasLeft, CLOSE_MS)) this.streams.drop()
    }
    clearInterval(this.timer)
    setDeadline(this, null)
    this.streams.close()
  }

  // ---- what is due ----

  _step () {
    this._followClock()
    this._checkLease()
    if (this.stopping) this._checkStop()
    else if (this.leaving && this.session && !this.term) this._endSession('leaving', { close: true })
    this.streams.step(this.session)
    const { session } = this
    if (session) {
      if (now() >= session.heartbeatAt) {
        session.heartbeatAt = now() + session.heartbeat
        const streams = this.streams.all.slice(0, now() < session.endsAt ? Infinity : 1)
        for (const stream of streams) this._sendHeartbeat(stream)
      }
      if (this.term) this._sendHandover()
      else if (session.granted && !this.stopping) this._acceptOrRelease()
    } else if (!this.stopping && this.streams.all.length) { // Rule 9.
      this._sendClose()
      this._sendOpen()
    }
  }

  _followClock () {
    const before = this.clock
    setDeadline(this, this.session?.deadline ?? 0)
    this.clock = { missed: missed(), fails: hostClockFails() }
    if (this.session && this.clock.missed - before.missed >= PAUSE_MS) this.session.heartbeatAt = 0
    if (this.clock.fails && !before.fails) {
      this.onError(new Error('the host clock keeps failing, so a pause of the VM goes unnoticed; repair the RTC'))
    }
  }

  /** There is a new main stream, and what was sent on the old one may be lost. */
  _resend () {
    this.closeAt = 0
    if (this.request) this.openAt = 0
    if (this.session) this.session.heartbeatAt = this.session.releaseAt = 0
  }

  _sendOpen () {
    if (now() < this.openAt || (this.leaving && !this.request)) return
    if (this.request && this.openAt) { // No answer in time: the next node gets the same request.
      this.openTimeouts++
      return this.streams.drop()
    }
    this.request ||= randomUUID() // Rule 16.
    const rounds = Math.floor(this.openTimeouts / this.streams.cluster.endpoints.length)
    this.openAt = now() + Math.min(OPEN_MS * 2 ** rounds, OPEN_MAX_MS)
    const withdrawal = this.leaving ? { withdrawn: true, nofailover: true } : {}
    this.streams.send({ open: { ...this.registration, ...withdrawal, request_id: this.request } })
  }

  _sendClose () {
    if (!this.closing || now() < this.closeAt) return
    this.closeAt = now() + REPEAT_MS
    this.streams.send({ close: { session_id: this.closing } })
  }

  _sendHeartbeat (stream) {
    const { session, term, failure } = this
    const at = now() // Rule 2: read the clock before sending.
    const sequence = ++session.sequence // Rule 3: a sequence is never used twice.
    session.sent.set(sequence, { at, index: BigInt(session.roles.index) })
    session.sent.delete(sequence - REMEMBERED)
    const beat = {
      session_id: session.id,
      sequence,
      taken: term && term === this.servingTerm ? [{ slot: 0, term: String(term) }] : [],
      ...(at < failure.until ? { health: 'HEALTH_FAILED', detail: failure.why } : { health: 'HEALTH_HEALTHY' })
    }
    const acceptWaiting = !this.streams.attempts && at < session.endsAt
    this.streams.send({ beats: { beats: [beat], accept_waiting: acceptWaiting } }, stream)
    this.streams.expectAnswer(session)
  }

  _sendHandover () {
    const { session, leaving } = this
    const prepared = Boolean(session.roles.prepare_timeout) // There is nothing to prepare.
    if (!(prepared || (leaving && session.roles.drain_timeout)) || now() < session.handoverAt) return
    session.handoverAt = now() + REPEAT_MS
    this.streams.send({ handover: { session_id: session.id, term: String(this.term), leaving: Boolean(leaving), prepared } })
  }

  // ---- messages ----

  _receive (message, stream) {
    this._checkLease()
    const body = message[message.kind]
    // Rule 10: messages of other sessions are ignored.
    const isCurrent = ({ session_id: id }) => this.session?.id.equals(id)
    switch (message.kind) {
      case 'opened': this._opened(body, stream); break
      case 'open_failed': this._openFailed(body, stream); break
      case 'acks': for (const ack of body.acks) if (isCurrent(ack)) this._acked(ack, message.header, stream); break
      case 'roles': if (isCurrent(body)) this._roles(body); break
      case 'release_requested': if (isCurrent(body)) this._releaseRequested(body); break
      case 'closed': this._closed(body, stream); break
      case 'waiting': if (this.session) this.streams.waiting(this.session); break
      case 'redirect': this.streams.drop(stream); break
    }
    this._step()
  }

  _opened (opened, stream) {
    const id = opened.session_id
    if (this.session?.id.equals(id) || this.ended.some((old) => old.equals(id))) return // A repeat.
    // A member has one session at a time, so the old one is over, although its Closed may come later.
    if (this.session) this._endSession('a newer session replaced this one')
    this.session = new Session(opened, this.stopMarginMs)
    if (this.stopMarginMs > this.session.stopMargin) {
      this.onError(new Error(`stopMarginMs is cut to half of the lease, ${this.session.stopMargin} ms: raise the group's lease`))
    }
    this.registration.resume_token = opened.resume_token
    this.request = this.closing = null
    this.openAt = this.openTimeouts = 0
    this.streams.answered(stream)
  }

  _openFailed ({ request_id: request, reason, message }, stream) {
    if (request !== this.request) return
    if (UNDECIDED.includes(reason)) {
      this.streams.drop(stream) // The request may still take effect, so it keeps its ID.
    } else {
      this.request = null // The cluster would give the same answer to this ID again.
      this.openAt = reason === 'SESSION_LOST' ? 0 : now() + REOPEN_MS
    }
    this.onError(new Error(message))
  }

  _acked ({ sequence }, header, stream) {
    const { session } = this
    const sent = session.sent.get(Number(sequence))
    if (!sent) return
    this.streams.answered(stream)
    const applied = BigInt(header.applied_index)
    if (applied && applied < sent.index) return this._endSession('the nodes have lost data', { close: true })
    // Rule 4: count from when the heartbeat was sent, not from the reply.
    session.deadline = Math.max(session.deadline, sent.at + session.lease)
    for (const older of session.sent.keys()) if (older <= Number(sequence)) session.sent.delete(older)
  }

  _roles (roles) {
    const { session } = this
    if (BigInt(roles.index) < BigInt(session.roles.index)) return // Rule 10: it is outdated.
    const before = session.granted
    if (roles.failsafe && !session.roles.failsafe) {
      this.onError(new Error('this member does not support failsafe mode, and cannot take over while it is on: ' +
        `coordctl group set ${this.registration.group} --failsafe off`))
    }
    session.roles = roles
    this.releaseTimeout = milliseconds(roles.release_timeout) || this.releaseTimeout
    const { granted } = session
    if (granted !== before) session.releaseAt = 0
    if (granted !== this.term) this._demote('the nodes took the slot away')
    if (granted && granted < this.highestTerm) { // Rule 12.
      this._fail(`it refuses term ${granted}, because it has seen term ${this.highestTerm}`)
    } else if (granted) {
      this.highestTerm = granted
      if (roles.owned.some(({ slot }) => slot !== 0)) this._fail('it supports only groups with one slot')
    }
  }

  _releaseRequested ({ slot_term: slotTerm, timeout }) {
    const term = BigInt(slotTerm.term)
    if (term < this.highestTerm) return // Rule 10: it is outdated.
    if (term > this.highestTerm) { // No Roles has named the term yet.
      this.session.roles.owned = [slotTerm]
      this.session.releaseAt = 0
    }
    this.releaseTimeout = milliseconds(timeout) || this.releaseTimeout
    this._demote('asked to hand over')
    this.highestTerm = this.givenUpTerm = term
  }

  _closed ({ session_id: id, cause }, stream) {
    const lasts = cause === 'refused' // It keeps its slot until it is closed, or its lease ends.
    if (this.session?.id.equals(id)) {
      this.streams.answered(stream)
      this._endSession(`the session ended: ${cause}`, { close: lasts })
    } else if (this.closing?.equals(id) && !lasts) {
      this.closing = null
    }
  }

  _endSession (why, { close = false } = {}) {
    const { id } = this.session
    this._demote(why)
    this.session = null
    this.ended = [...this.ended, id].slice(-REMEMBERED)
    if (close) this.closing = id
  }

  // ---- the role ----

  /** Rules 5 and 15: the term stays lost, even if an acknowledgement arrives a moment later. */
  _checkLease () {
    if (!this.term || this.isPrimary()) return
    this.expired = { term: this.term, renewedAt: this.session.deadline - this.session.lease }
    this._demote('the lease expired')
  }

  /** Rules 6 and 9: called only while no work runs. */
  _acceptOrRelease () {
    const { session } = this
    const term = session.granted
    if (term > this.givenUpTerm) {
      if (!session.isAtRisk() && now() >= this.failure.until) this._promote(term)
    } else if (now() >= session.releaseAt) { // Repeated until the roles no longer list the term.
      const unrenewed = term === this.expired.term ? duration(now() - this.expired.renewedAt) : null
      session.releaseAt = now() + (unrenewed ? session.lease : session.heartbeat)
      this.streams.send({ released: { session_id: session.id, slot_terms: session.roles.owned, unrenewed_for: unrenewed } })
    }
  }

  _promote (term) {
    this.term = term
    this.starting = (async () => this.onPromote(term))().then(() => {
      if (this.term !== term) return
      this.servingTerm = term
      this.session.heartbeatAt = 0 // Tells the nodes that this member serves.
      this._step()
    }, (error) => {
      if (this.term === term) this._fail(`onPromote failed: ${error}`)
      else this.onError(error)
    })
  }

  /** Gives the slot back, and reports the member as failed so that another one is chosen. */
  _fail (why) {
    if (now() >= this.failure.until) {
      this.failure = { until: now() + FAILED_MS, why }
      this.session.heartbeatAt = 0
      this.onError(new Error(why))
    }
    this._demote(why)
    this.givenUpTerm = this.highestTerm
  }

  _demote (why) {
    const { term, session } = this
    if (!term) return
    this.term = 0n // isPrimary() turns false before the work is stopped.
    this.givenUpTerm = term
    this.stopping = { since: now(), session }
    Promise.all([this.starting, (async () => this.onDemote(term, why))()]).then(() => {
      this.stopping = null
      this._step()
    }, (error) => exit(`onDemote failed, so the work may still run: ${error}`))
  }

  /** Rule 13. After a pause that outlasted the lease, the work gets one stop margin. */
  _checkStop () {
    const { since, session } = this.stopping
    if (now() >= since + this.releaseTimeout) exit("the work did not stop within the group's release_timeout")
    const grace = Math.max(STEP_MS, since < session.deadline ? 0 : session.stopMargin)
    if (now() >= Math.max(session.exitAt, since + grace)) {
      exit("the work did not stop before the end of the lease; raise stopMarginMs or the group's lease")
    }
  }
}

function exit (why) {
  console.error(`exiting, so that no second primary runs: ${why}`)
  if (hostClockFails()) process.kill(process.pid, 'SIGKILL') // An exit waits for the RTC's thread.
  process.exit(1)
}

/** Returns false if `condition` is not true within `ms`. */
async function until (condition, ms) {
  for (const end = now() + ms; !condition(); await sleep(STEP_MS)) if (now() >= end) return false
  return true
}

module.exports = { Member }
