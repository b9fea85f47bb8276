// Rule 11: which cluster a member belongs to, whichever one answers at its endpoints.

'use strict'

const { setTimeout: sleep } = require('node:timers/promises')
const grpc = require('@grpc/grpc-js')
const { DiscoveryService, connect } = require('./api')

const ASK_MS = 2000
const STRAGGLERS_MS = 500 // How long the other endpoints are awaited after the first answer.

// By endpoints and named cluster: the cluster that this process has found there. A later member
// begins with it, or it could repeat the terms of an earlier one in a rebuilt cluster.
const remembered = new Map()

function parse (text) {
  const [id, uid = ''] = text.split('/')
  return { id, uid, epoch: 0n }
}

function identityIn ({ cluster_id: id, cluster_uid: uid, leader, node_list: list }) {
  const { restore_epoch: epoch = 0, ancestors = [] } = list?.ancestry ?? {}
  return { id, uid, leader, epoch: BigInt(epoch), ancestors: ancestors.map(parse) }
}

const current = (option) => typeof option === 'function' ? option() : option
const format = ({ id, uid }) => uid ? `${id}/${uid}` : id
const same = (a, b) => a.id === b.id && (a.uid === b.uid || !a.uid || !b.uid)
const restoredFrom = (a, b) => a.epoch > b.epoch && a.ancestors.some((one) => same(one, b))

class Cluster {
  constructor ({ endpoints, credentials, token, cluster }) {
    Object.assign(this, { endpoints, login: { credentials, token } })
    this.named = cluster ? parse(cluster) : null
    this.key = JSON.stringify([[...endpoints].sort(), cluster || ''])
    // No session is opened while this is null. A single endpoint cannot disagree with another.
    this.own = remembered.get(this.key) ?? (endpoints.length === 1 && !cluster ? parse('') : null)
  }

  get credentials () { return current(this.login.credentials) }

  /** The metadata of a call that only the nodes of `cluster` serve. */
  metadata (cluster) {
    const metadata = new grpc.Metadata()
    const token = current(this.login.token)
    if (token) metadata.set('authorization', `Bearer ${token}`)
    if (cluster?.id) metadata.set('coord-cluster-id-bin', Buffer.from(cluster.id))
    if (cluster?.uid) metadata.set('coord-cluster-uid-bin', Buffer.from(cluster.uid))
    return metadata
  }

  /** Whether a response may be used. */
  admits (header) {
    const seen = identityIn(header)
    if (!this.own.id) this._adopt(remembered.get(this.key) ?? seen)
    if (seen.id !== this.own.id) return false
    this.own.uid ||= seen.uid // A new cluster has no UID at first.
    return seen.uid === this.own.uid
  }

  /** The first contact. Throws unless it finds exactly one cluster. */
  async identify () {
    const { named } = this
    const answers = await this._survey()
    const found = answers
      .filter((one) => !named || same(one, named) || restoredFrom(one, named))
      .filter((one) => one.leader || !answers.some((other) => restoredFrom(other, one)))
    const own = found.find((one) => one.uid) ?? found[0]
    if (!own || !found.every((one) => same(one, own))) {
      const problem = own ? 'the endpoints lead to different clusters' : 'the named cluster does not answer'
      throw new Error(`${problem} (${describe(answers)}): correct the endpoints or the cluster's name`)
    }
    const uid = own.uid || (named && same(own, named) ? named.uid : '')
    this._adopt(remembered.get(this.key) ?? { ...own, uid })
  }

  /** After a refusal: moves to a cluster that was restored from this one. Throws if there is none. */
  async followRestore (hasLease) {
    const answers = await this._survey()
    const working = answers.filter((one) => one.leader)
    const restored = working.find((one) => restoredFrom(one, this.own))
    const others = answers.filter((one) => !same(one, this.own))
    if (restored && !hasLease() && !working.some((one) => same(one, this.own))) {
      this._adopt(restored)
    } else if (others.length) {
      throw new Error(`an endpoint does not belong to the cluster ${format(this.own)} (${describe(others)}): ` +
        'correct the endpoints, or restart this process if its cluster is gone for good')
    }
  }

  _adopt (identity) {
    this.own = identity
    if (identity.id) remembered.set(this.key, identity)
  }

  /** Asks all endpoints for their cluster. Throws if none tells. */
  async _survey () {
    const answers = []
    const calls = this.endpoints.map(async (endpoint) => {
      const answer = { endpoint, ...identityIn(await this._ask(endpoint)) }
      if (!answer.id) throw new Error(`${endpoint} does not know its cluster yet`)
      answers.push(answer)
    })
    await Promise.any(calls).catch(({ errors }) => { throw errors[0] })
    await Promise.race([Promise.allSettled(calls), sleep(STRAGGLERS_MS)])
    return answers
  }

  async _ask (endpoint) {
    const client = connect(DiscoveryService, endpoint, this.credentials)
    try {
      return await new Promise((resolve, reject) => {
        const options = { deadline: Date.now() + ASK_MS }
        client.ListNodes({}, this.metadata(), options, (error, reply) => error ? reject(error) : resolve(reply.header))
      })
    } finally {
      client.close()
    }
  }
}

function describe (answers) {
  return answers.map((one) => `${format(one)} at ${one.endpoint}`).sort().join(', ')
}

module.exports = { Cluster }
