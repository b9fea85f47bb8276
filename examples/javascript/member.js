// A member of a group with one primary, for services that are not written in Python.
//
// The server decides who is primary; the client must know when to stop. Every client, in any
// language, has to follow the numbered rules. They are explained in docs/reference/protocol.md.

'use strict'

const { readFileSync } = require('node:fs')
const { join } = require('node:path')
const { randomUUID } = require('node:crypto')
const grpc = require('@grpc/grpc-js')
const loader = require('@grpc/proto-loader')

const PROTO = join(__dirname, '..', '..', 'proto') // Copy coord's proto directory with this file.
const RECONNECT_MS = 100
const REOPEN_MS = 1000
const STOP_TIMEOUT_MS = 10000
const FAILED_MS = 10000 // How long the member takes no slot after it could not serve under a grant.
const HEALTHY = 1
const FAILED = 3

const api = grpc.loadPackageDefinition(
  loader.loadSync('coord/api/v1/member.proto', {
    includeDirs: [PROTO],
    keepCase: true,
    longs: String // Terms need all 64 bits; a JavaScript number has 53.
  })
).coord.api.v1

/** Monotonic milliseconds, including time in suspend. */
function now () {
  const awake = Number(process.hrtime.bigint() / 1000000n)
  if (process.platform !== 'linux') return awake
  // Rule 7. hrtime stops during suspend; uptime does not. Both start at boot.
  return Math.max(awake, parseFloat(readFileSync('/proc/uptime', 'latin1')) * 1000)
}

const milliseconds = (span) => Number(span.seconds || 0) * 1000 + (span.nanos || 0) / 1e6

class Member {
  /**
   * @param {string} group
   * @param {string} name unique in the group
   * @param {object} options
   * @param {string[]} options.endpoints host:port of the nodes
   * @param {(term: bigint) => void | Promise<void>} [options.onPromote] start working under this
   *   term; callers are sent to the member once this resolves. If it fails, the member steps down
   * @param {(term: bigint, why: string) => Promise<void>} [options.onDemote] stop the work; no
   *   other member is promoted before this resolves, as long as the lease is valid
   * @param {string} [options.address] where clients reach the service
   * @param {grpc.ChannelCredentials} [options.credentials] for TLS
   * @param {string} [options.token] from `coordctl token`
   * @param {(error: Error) => void} [options.onError] a stream, joining or onPromote failed; it is
   *   retried
   */
  constructor (group, name, options) {
    this.registration = { group, member: name, address: options.address || '', reports_serving: true }
    this.endpoints = options.endpoints
    this.credentials = options.credentials || grpc.credentials.createInsecure()
    this.metadata = new grpc.Metadata()
    if (options.token) this.metadata.set('authorization', `Bearer ${options.token}`)
    this.onError = options.onError || (() => {})
    this.onPromote = options.onPromote || (() => {})
    this.onDemote = options.onDemote || (async () => {})
    this.session = null
    this.term = 0n // The term held now, or 0.
    this.servingTerm = 0n // The newest term for which onPromote has resolved.
    this.starting = null // The latest onPromote call.
    this.failure = { until: 0, why: '' }
    this.releasedTerm = 0n // The newest term that this member must not accept again.
    this.deadline = 0
    this.sequence = 0
    this.sent = new Map() // Sequence -> when it was sent.
    this.index = -1n
    this.grantedTerm = 0n // The term that the server has granted, or 0.
    this.highestTerm = 0n // The highest term that it has ever granted to this member.
    this.stopping = null // The pending onDemote call.
    this.stopBy = 0 // When that call should have ended.
    this.attempts = 0
    this._connect()
  }

  /** Rule 1: true only while the lease is valid. Call it before each piece of work. */
  isPrimary () {
    return this.term !== 0n && now() < this.deadline
  }

  /** Stops the work, then closes the session, so that the next primary need not wait for the lease. */
  async leave () {
    this.leaving = true
    this._demote('leaving')
    await this.stopping
    clearTimeout(this.timer)
    if (this.session) this._send({ close: { session_id: this.session } })
    if (this.stream) this.stream.end()
  }

  // ---- the stream: it may break at any time, which does not end the role ----

  _connect () {
    const endpoint = this.endpoints[this.attempts++ % this.endpoints.length]
    const client = new api.MemberService(endpoint, this.credentials)
    const stream = this.stream = client.Session(this.metadata)
    stream.on('data', (message) => { if (stream === this.stream) this._receive(message) })
    stream.on('error', (error) => this.onError(error)) // A 'status' event always follows.
    stream.on('status', () => {
      client.close()
      this.stream = null
      if (!this.leaving) setTimeout(() => this._connect(), RECONNECT_MS)
    })
    this.lastReceived = now()
    if (this.session) this._sendHeartbeat()
    else this._open()
  }

  _send (message) {
    if (this.stream) this.stream.write(message)
  }

  _open () {
    this.request = this.request || randomUUID() // Retries use the same request ID.
    this._send({ open: { ...this.registration, request_id: this.request, resume_token: this.token } })
  }

  _sendHeartbeat () {
    clearTimeout(this.timer)
    const at = now() // Rule 2: read the clock before sending.
    this._checkLease(at)
    if (this.stream && at - this.lastReceived > 1.5 * this.heartbeat) {
      this.stream.cancel() // The node may be partitioned: try the next one.
    } else if (this.stream && !(this.stopping && at > this.stopBy)) { // Stuck work: let the session expire.
      this._release()
      this.sent.set(++this.sequence, at) // Rule 3: a sequence is never used twice.
      const serving = this.term && this.term === this.servingTerm
      const taken = serving ? [{ slot: 0, term: String(this.term) }] : []
      const health = at < this.failure.until ? { health: FAILED, detail: this.failure.why } : { health: HEALTHY }
      const beat = { session_id: this.session, sequence: this.sequence, taken, ...health }
      this._send({ beats: { beats: [beat] } })
    }
    const remaining = this.term ? this.deadline - at : Infinity
    this.timer = setTimeout(() => this._sendHeartbeat(), Math.max(1, Math.min(this.heartbeat, remaining)))
  }

  _receive (message) {
    const at = this.lastReceived = now()
    this._checkLease(at)
    if (message.opened) this._opened(message.opened)
    else if (message.open_failed) this._openFailed(message.open_failed)
    else if (message.acks) message.acks.acks.forEach((ack) => this._acked(ack))
    else if (message.roles) this._roles(message.roles)
    else if (message.release_requested) this._releaseRequested(message.release_requested)
    else if (message.closed) this._closed(message.closed)
    if (!this.leaving) this._promote(at)
  }

  // ---- session, lease and role ----

  _opened (opened) {
    if (!this.request) return // A repeated reply.
    this.session = opened.session_id
    this.token = opened.resume_token
    this.heartbeat = milliseconds(opened.heartbeat)
    this.lease = milliseconds(opened.lease) * (1 - opened.max_clock_drift_ppm / 1e6)
    this.request = null
    this.deadline = 0 // No lease until a heartbeat is acknowledged.
    this.index = -1n
    this.sent.clear()
    this._sendHeartbeat()
  }

  _openFailed ({ request_id: request, message }) {
    if (request !== this.request) return
    this.request = null // The cluster remembers the refusal under this ID.
    this.onError(new Error(message))
    setTimeout(() => { if (!this.session && !this.leaving) this._open() }, REOPEN_MS)
  }

  /** Rule 10: messages of other sessions are ignored. */
  _isCurrent (session) {
    return this.session !== null && this.session.equals(session)
  }

  _acked ({ session_id: session, sequence }) {
    const at = this.sent.get(Number(sequence))
    if (at === undefined || !this._isCurrent(session)) return
    // Rule 4: count from when the heartbeat was sent, not from the reply.
    this.deadline = Math.max(this.deadline, at + this.lease)
    for (const older of this.sent.keys()) if (older <= Number(sequence)) this.sent.delete(older)
  }

  _roles ({ session_id: session, index, owned }) {
    if (!this._isCurrent(session) || BigInt(index || 0) < this.index) return // Stale.
    this.index = BigInt(index || 0)
    this.grantedTerm = owned && owned.length ? BigInt(owned[0].term) : 0n
    if (this.term && this.grantedTerm !== this.term) this._demote('another member is primary')
    if (this.grantedTerm && this.grantedTerm < this.highestTerm) {
      this._fail(`it refuses term ${this.grantedTerm}, because it has seen term ${this.highestTerm}`)
    } else if (this.grantedTerm) {
      this.highestTerm = this.grantedTerm
    }
  }

  _releaseRequested ({ session_id: session, slot_term: { term } }) {
    if (!this._isCurrent(session) || BigInt(term) < this.grantedTerm) return // Stale.
    this.grantedTerm = BigInt(term)
    this._demote('asked to hand over')
  }

  _closed ({ session_id: session, cause }) {
    if (!this._isCurrent(session)) return
    this._demote(`the session ended: ${cause}`)
    this.session = null
    this.grantedTerm = 0n
    clearTimeout(this.timer)
    Promise.resolve(this.stopping).then(() => { if (!this.leaving) this._open() })
  }

  /** Rule 5: an expired role stays lost, even if an acknowledgement arrives a moment later. */
  _checkLease (at) {
    if (this.term && at >= this.deadline) this._demote('the lease expired')
  }

  _promote (at) {
    // Rule 6: never accept a released term, or a new one before the previous work has stopped.
    if (this.term || this.stopping || this.grantedTerm <= this.releasedTerm || at >= this.deadline) return
    if (at < this.failure.until) return
    const term = this.term = this.grantedTerm
    this.starting = (async () => this.onPromote(term))().then(() => {
      this.servingTerm = term
      if (this.term === term) this._sendHeartbeat() // Tells the server that this member serves.
    }, (error) => {
      this.onError(error)
      if (this.term === term) this._fail(`onPromote failed: ${error}`)
    })
  }

  /** Gives the slot back, and reports the member as failed so that another one is chosen. */
  _fail (why) {
    const repeated = now() < this.failure.until
    this.failure = { until: now() + FAILED_MS, why }
    this._demote(why)
    if (!repeated) this._sendHeartbeat()
  }

  _demote (why) {
    const term = this.term || this.grantedTerm
    if (term <= this.releasedTerm) return
    this.releasedTerm = term
    if (!this.term) return this._release() // No work was started under it.
    this.term = 0n // isPrimary() turns false before the work is stopped.
    this.stopBy = now() + STOP_TIMEOUT_MS
    this.stopping = Promise.all([this.starting, this.onDemote(term, why)]).then(() => {
      this.stopping = null
      this._release()
      if (!this.leaving) this._promote(now())
    })
  }

  /** Rule 9: only after the work has stopped. Repeated until the roles no longer list the term. */
  _release () {
    if (this.stopping || !this.grantedTerm || this.grantedTerm > this.releasedTerm) return
    const terms = [{ slot: 0, term: String(this.grantedTerm) }]
    this._send({ released: { session_id: this.session, slot_terms: terms } })
  }
}

module.exports = { Member }
