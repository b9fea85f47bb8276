// A member of a group with one primary, for services that are not written in Python.
//
// The server decides who is primary; THIS side must know when to stop. The numbered rules are what
// any client in any language has to keep. They are explained in README.md.

'use strict'

const { readFileSync } = require('node:fs')
const { join } = require('node:path')
const { randomUUID } = require('node:crypto')
const grpc = require('@grpc/grpc-js')
const loader = require('@grpc/proto-loader')

const PROTO = join(__dirname, '..', '..', 'proto') // Take coord's folder along with this file.
const RECONNECT_MS = 100

const api = grpc.loadPackageDefinition(
  loader.loadSync('coord/api/v1/member.proto', {
    includeDirs: [PROTO],
    keepCase: true,
    longs: String // Terms need all 64 bits; a JavaScript number has 53.
  })
).coord.api.v1

/** Milliseconds that have passed on this machine, also while it was suspended. */
function now () {
  const awake = Number(process.hrtime.bigint() / 1000000n)
  if (process.platform !== 'linux') return awake
  // Rule 7. hrtime stands still while the machine sleeps; uptime does not. Both begin at the boot.
  return Math.max(awake, parseFloat(readFileSync('/proc/uptime', 'latin1')) * 1000)
}

const milliseconds = (span) => Number(span.seconds || 0) * 1000 + (span.nanos || 0) / 1e6

class Member {
  /**
   * @param {string} group
   * @param {string} name unique in the group
   * @param {object} options
   * @param {string[]} options.endpoints host:port of the nodes
   * @param {(term: bigint) => void} [options.onPromote] begin to work under this term
   * @param {(term: bigint, why: string) => Promise<void>} [options.onDemote] end the work; nobody
   *   else begins before it has resolved, as long as the lease runs
   * @param {string} [options.address] where clients reach the service
   * @param {grpc.ChannelCredentials} [options.credentials] for TLS
   * @param {string} [options.token] from `coordctl token`
   * @param {(error: grpc.ServiceError) => void} [options.onError] a stream failed; it is retried
   */
  constructor (group, name, options) {
    this.wish = { group, member: name, address: options.address || '' }
    this.endpoints = options.endpoints
    this.credentials = options.credentials || grpc.credentials.createInsecure()
    this.metadata = new grpc.Metadata()
    if (options.token) this.metadata.set('authorization', `Bearer ${options.token}`)
    this.onError = options.onError || (() => {})
    this.onPromote = options.onPromote || (() => {})
    this.onDemote = options.onDemote || (async () => {})
    this.session = null
    this.term = 0n // Held now; 0: none.
    this.givenUp = 0n // The newest term that this member must not take up again.
    this.deadline = 0
    this.sequence = 0
    this.sent = new Map() // Sequence -> when it was sent.
    this.index = -1n
    this.told = 0n // What the server says that we own.
    this.stopping = null // The work that is being ended.
    this.turn = 0
    this._connect()
  }

  /** Rule 1: true only while the lease runs, whatever anybody has said. Ask before each piece of work. */
  isPrimary () {
    return this.term !== 0n && now() < this.deadline
  }

  /** Ends the work, then the session: the next primary need not wait. */
  async leave () {
    this.leaving = true
    this._demote('leaving')
    await this.stopping
    clearTimeout(this.timer)
    if (this.session) this._say({ close: { session_id: this.session } })
    if (this.stream) this.stream.end()
  }

  // ---- the stream: may break at any time, and takes nothing away when it does ----

  _connect () {
    const endpoint = this.endpoints[this.turn++ % this.endpoints.length]
    const client = new api.MemberService(endpoint, this.credentials)
    const stream = this.stream = client.Session(this.metadata)
    stream.on('data', (message) => { if (stream === this.stream) this._hear(message) })
    stream.on('error', (error) => this.onError(error)) // Its status comes as well, whatever ended the stream.
    stream.on('status', () => {
      client.close()
      this.stream = null
      if (!this.leaving) setTimeout(() => this._connect(), RECONNECT_MS)
    })
    this.heard = now()
    if (this.session) this._beat()
    else this._open()
  }

  _say (message) {
    if (this.stream) this.stream.write(message)
  }

  _open () {
    this.request = this.request || randomUUID() // The same wish, however often it is sent.
    this._say({ open: { ...this.wish, request_id: this.request, resume_token: this.token } })
  }

  _beat () {
    clearTimeout(this.timer)
    const at = now() // Rule 2: read BEFORE the heartbeat leaves.
    this._settle(at)
    if (this.stream && at - this.heard > 1.5 * this.heartbeat) {
      this.stream.cancel() // Whoever is silent for so long may be cut off: another node will do.
    } else if (this.stream) {
      this.sent.set(++this.sequence, at) // Rule 3: a sequence is never used twice.
      const taken = this.term ? [{ slot: 0, term: String(this.term) }] : []
      const beat = { session_id: this.session, sequence: this.sequence, health: 1, taken }
      this._say({ beats: { beats: [beat] } })
    }
    const lasts = this.term ? this.deadline - at : Infinity
    this.timer = setTimeout(() => this._beat(), Math.max(1, Math.min(this.heartbeat, lasts)))
  }

  _hear (message) {
    const at = this.heard = now()
    this._settle(at)
    if (message.opened) this._opened(message.opened)
    else if (message.open_failed) setTimeout(() => this._open(), 1000)
    else if (message.acks) message.acks.acks.forEach((ack) => this._acked(ack))
    else if (message.roles) this._roles(message.roles)
    else if (message.release_requested) this._demote('asked to hand over')
    else if (message.closed) this._closed(message.closed)
    if (!this.leaving) this._promote(at)
  }

  // ---- what the member may believe ----

  _opened (opened) {
    if (this.session && this.session.equals(opened.session_id)) return
    this.session = opened.session_id
    this.token = opened.resume_token
    this.heartbeat = milliseconds(opened.heartbeat)
    this.lease = milliseconds(opened.lease) * (1 - opened.max_clock_drift_ppm / 1e6)
    this.request = null
    this.deadline = 0 // The lease does not run yet.
    this.index = -1n
    this.sent.clear()
    this._beat()
  }

  _acked ({ session_id: session, sequence }) {
    const at = this.sent.get(Number(sequence))
    if (at === undefined || !session.equals(this.session)) return
    // Rule 4: from when it was SENT, not from when the answer came.
    this.deadline = Math.max(this.deadline, at + this.lease)
    for (const older of this.sent.keys()) if (older <= Number(sequence)) this.sent.delete(older)
  }

  _roles ({ session_id: session, index, owned }) {
    if (!session.equals(this.session) || BigInt(index || 0) < this.index) return // Old news.
    this.index = BigInt(index || 0)
    this.told = owned && owned.length ? BigInt(owned[0].term) : 0n
    if (this.term && this.told !== this.term) this._demote('another member is primary')
  }

  _closed ({ session_id: session, cause }) {
    if (!this.session || !session.equals(this.session)) return
    this._demote(`the session ended: ${cause}`)
    this.session = null
    this.told = 0n
    clearTimeout(this.timer)
    Promise.resolve(this.stopping).then(() => { if (!this.leaving) this._open() })
  }

  /** Rule 5: what has run out is lost, even if an acknowledgement comes a moment later. */
  _settle (at) {
    if (this.term && at >= this.deadline) this._demote('the lease ran out')
  }

  _promote (at) {
    // Rule 6: never a term that was given up, and never before the last work has ended.
    if (this.term || this.stopping || this.told <= this.givenUp || at >= this.deadline) return
    this.term = this.told
    this.onPromote(this.term)
    this._beat() // Tells the server that the term was taken up.
  }

  _demote (why) {
    const term = this.term || this.told
    if (term <= this.givenUp) return
    const session = this.session
    this.givenUp = term
    const worked = this.term !== 0n
    this.term = 0n // Authority ends first, then the work.
    this.stopping = Promise.resolve(worked ? this.onDemote(term, why) : undefined).then(() => {
      this.stopping = null
      const released = { session_id: session, slot_terms: [{ slot: 0, term: String(term) }] }
      if (session === this.session) this._say({ released })
      if (!this.leaving) this._promote(now())
    })
  }
}

module.exports = { Member }
