// Keeps a stream open to some node of the member's cluster, and finds another when it does not answer.
//
// Only availability depends on the choice of a stream: none of them holds the session or the lease.

'use strict'

const { MemberService, connect } = require('./api')
const { now } = require('./clock')
const { Cluster } = require('./cluster')

const SURVEY_MS = 1000
const ATTEMPTS_MIN = 4 // One address may lead to a failed node several times in a row.
const FOREIGN = 'does not belong to the cluster' // Nodes of every release refuse with these words.

const backoff = () => 100 + 400 * Math.random()
const expiredPause = (lease) => Math.min(2 * lease, 4000)

class Streams {
  /**
   * `onConnect()`: there is a new main stream, so send whatever is unanswered.
   * `onAttempt(stream)`: send a heartbeat on this further stream.
   */
  constructor (options, { onMessage, onConnect, onAttempt, onError, hasLease }) {
    Object.assign(this, { onMessage, onConnect, onAttempt, onError, hasLease })
    this.cluster = new Cluster(options)
    this.all = [] // The main stream, then the attempts to find a better one.
    this.next = 0 // The position of the endpoint to try next.
    this.failures = 0 // Streams that have ended since the last answer.
    this.attempts = 0 // Since the last answer.
    this.attemptAt = Infinity
    this.connectAt = this.surveyAt = 0
    this.metForeign = false
  }

  /** Drops the message if there is no stream. */
  send (message, stream = this.all[0]) {
    stream?.call.write(message)
  }

  /** Does what is due. Call it often. */
  step (session) {
    const at = now()
    if (at >= this.surveyAt && (!this.cluster.own || this.metForeign)) this._survey()
    if (!this.cluster.own) return
    if (!this.all.length && at >= this.connectAt) {
      this._open()
      this.onConnect()
    }
    if (session && this.all.length && at >= this.attemptAt) this._attempt(at, session)
  }

  /** A heartbeat was sent. Other nodes are tried unless it is answered in time. */
  expectAnswer ({ lease, endsAt }) {
    const at = now()
    const wait = at < endsAt ? lease / 6 : expiredPause(lease)
    if (this.attemptAt === Infinity) this.attemptAt = at + wait
  }

  /** The node is alive. It may be cut off, though, so a quarter of the lease is kept for the others. */
  waiting ({ lease, endsAt }) {
    if (!this.attempts) this.attemptAt = Math.max(this.attemptAt, endsAt - lease / 4)
  }

  /** This stream reaches a majority, so it becomes the only one. */
  answered (stream) {
    const isNew = stream !== this.all[0]
    this.all.filter((other) => other !== stream).forEach((other) => this._close(other))
    this.next = stream.position + 1
    this.failures = this.attempts = 0
    this.attemptAt = Infinity
    if (isNew) this.onConnect()
  }

  /** Continues without this stream: at once, unless every endpoint has failed. */
  drop (stream = this.all[0]) {
    if (!this.all.includes(stream)) return
    const wasMain = stream === this.all[0]
    this._close(stream)
    this.connectAt = ++this.failures < this.cluster.endpoints.length ? 0 : now() + backoff()
    if (wasMain && this.all.length) this.onConnect()
  }

  close () {
    for (const stream of this.all) this._close(stream)
  }

  _attempt (at, { lease, endsAt }) {
    if (at < endsAt) { // Spread the attempts over the lease: each other node, then the same one again.
      const left = Math.max(this.cluster.endpoints.length, ATTEMPTS_MIN) - ++this.attempts
      this.attemptAt = left > 0 ? at + (endsAt - at) / (left + 1) : endsAt + expiredPause(lease)
      this.onAttempt(this._open())
    } else { // There is no lease left to save, and handshakes would slow the nodes' recovery.
      this.close()
      this.attemptAt = at + expiredPause(lease)
    }
  }

  _open () {
    const { endpoints, credentials, own } = this.cluster
    const position = this.next++ % endpoints.length
    const client = connect(MemberService, endpoints[position], credentials)
    const stream = { position, client, call: client.Session(this.cluster.metadata(own)) }
    const fail = (error) => {
      if (!this.all.includes(stream)) return
      this.drop(stream)
      if (error.message.includes(FOREIGN)) this.metForeign = true
      else this.onError(error)
    }
    stream.call.on('data', (message) => {
      if (!this.all.includes(stream)) return
      if (!this.cluster.admits(message.header ?? {})) fail(new Error(FOREIGN))
      else this.onMessage(message, stream)
    })
    stream.call.on('error', fail)
    stream.call.on('end', () => fail(new Error(`${endpoints[position]} ended the stream`)))
    this.all.push(stream)
    return stream
  }

  _close (stream) {
    this.all = this.all.filter((other) => other !== stream)
    stream.call.cancel()
    stream.client.close()
  }

  _survey () {
    const { cluster } = this
    this.surveyAt = Infinity
    this.metForeign = false
    const survey = cluster.own ? cluster.followRestore(this.hasLease) : cluster.identify()
    survey.catch(this.onError).finally(() => { this.surveyAt = now() + SURVEY_MS })
  }
}

module.exports = { Streams }
