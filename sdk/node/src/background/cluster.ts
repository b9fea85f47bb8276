// Rule 11: which cluster the process belongs to, whichever one answers at its endpoints.

import type { Metadata } from '@grpc/grpc-js'

import type { ResponseHeader__Output as Header } from '../../generated/coord/api/v1/ResponseHeader'
import type { Settings } from '../config'
import { CoordError } from '../errors'
import { Directory } from './directory'

/** The name of a cluster. An empty field is not known yet. */
export class Identity {
  constructor(
    readonly id = '',
    readonly uid = '',
    readonly epoch = 0n,
  ) {}

  static parse(text: string): Identity {
    const [id, uid] = text.split('/')
    return new Identity(id, uid)
  }

  static of({ clusterId, clusterUid, nodeList }: Header): Identity {
    return new Identity(clusterId, clusterUid, BigInt(nodeList?.ancestry?.restoreEpoch ?? 0))
  }

  matches({ id, uid }: Identity): boolean {
    return this.id === id && (this.uid === uid || !this.uid || !uid)
  }

  /** Whether the header is of a cluster that was restored from this one. */
  isAncestorOf(header: Header): boolean {
    const ancestors = header.nodeList?.ancestry?.ancestors ?? []
    return ancestors.some((name) => this.matches(Identity.parse(name)))
  }

  toString(): string {
    return this.uid ? `${this.id}/${this.uid}` : this.id
  }
}

/** What an endpoint has said about its cluster. */
export interface Answer {
  endpoint: string
  header: Header
  seen: Identity
}

const foreign = (detail: string): CoordError =>
  new CoordError('WRONG_CLUSTER', `an endpoint leads to another cluster${detail}`)

/**
 * What the process knows of the cluster that it stays with. It outlasts its clients, or a program
 * that makes a client for each job would repeat its terms in a rebuilt cluster.
 */
export class Cluster {
  /** No entry is ever removed. */
  private static readonly all = new Map<string, Cluster>()

  static of({ copy, cluster, endpoints }: Settings): Cluster {
    const key = [copy, cluster, ...endpoints.toSorted()].join()
    if (!this.all.has(key)) this.all.set(key, new Cluster(Identity.parse(cluster), endpoints))
    return this.all.get(key)!
  }

  /** Calls may begin: the user has named the UID, or a survey was answered. */
  known: boolean
  nodes: Directory
  /** The latest deadline of any session. */
  leaseEnd = 0
  private receipt: Buffer = Buffer.alloc(0)
  /** When all endpoints last led to unrelated clusters, unless its own has answered since. */
  private goneAt = -Infinity

  private constructor(
    public identity: Identity,
    private readonly configured: string[],
  ) {
    this.known = identity.uid !== ''
    this.nodes = new Directory(configured)
  }

  /** Adds the metadata for which another cluster refuses a call. */
  describeIn(metadata: Metadata): void {
    const { id, uid } = this.identity
    if (id) metadata.set('coord-cluster-id-bin', Buffer.from(id))
    if (uid) metadata.set('coord-cluster-uid-bin', Buffer.from(uid))
    if (this.receipt.length > 0) metadata.set('coord-receipt-bin', this.receipt)
  }

  /**
   * Throws for a response of another cluster, and learns from any other. Returns whether the list of
   * nodes has changed.
   */
  accept(endpoint: string, header: Header | null): boolean {
    if (!header?.clusterId) return false
    const [own, seen] = [this.identity, Identity.of(header)]
    // A rebuilt cluster has no UID at first.
    if ((own.id && !own.matches(seen)) || (own.uid && !seen.uid && header.nodeList)) {
      throw foreign(`: ${seen.toString()} instead of ${own.toString()}`)
    }
    const epoch = own.epoch > seen.epoch ? own.epoch : seen.epoch
    this.identity = new Identity(seen.id, own.uid || seen.uid, epoch)
    this.goneAt = -Infinity
    const receipt = Buffer.from(header.receipt)
    const sameStart = receipt.subarray(0, 4).equals(this.receipt.subarray(0, 4))
    if (receipt.length >= 4 && (!sameStart || receipt.compare(this.receipt) > 0))
      this.receipt = receipt
    return header.nodeList !== null && this.nodes.update(endpoint, header.node, header.nodeList)
  }

  /** Returns the answers of the cluster to begin with, and throws if there are several clusters. */
  choose(all: Answer[]): Answer[] {
    const named = this.identity
    const isReplaced = ({ header, seen }: Answer): boolean =>
      !header.leader &&
      all.some((one) => one.seen.epoch > seen.epoch && seen.isAncestorOf(one.header))
    const answers = all.filter((one) => !isReplaced(one) && (!named.id || named.matches(one.seen)))
    for (const a of answers) {
      const b = answers.find(({ seen }) => !seen.matches(a.seen))
      if (!b) continue
      throw foreign(
        `: ${a.endpoint} is in ${a.seen.toString()}, but ${b.endpoint} is in ${b.seen.toString()}; ` +
          'correct the endpoints, or set cluster or COORD_CLUSTER',
      )
    }
    return answers
  }

  /** Moves to a cluster that was restored from this one, once this one no longer works. */
  followRestore(now: number, all: Answer[]): void {
    const own = this.identity
    // A restore at other addresses may be a rehearsal.
    const answers = all.filter(
      (one) => own.matches(one.seen) || this.configured.includes(one.endpoint),
    )
    const working = answers.filter(({ header }) => header.leader)
    let next = own
    for (const { header, seen } of working) {
      if (seen.epoch > next.epoch && own.isAncestorOf(header)) next = seen
    }
    const related = answers.some(
      ({ header, seen }) => own.matches(seen) || own.isAncestorOf(header),
    )
    if (next !== own && now > this.leaseEnd && !working.some(({ seen }) => own.matches(seen))) {
      this.identity = next
      this.receipt = Buffer.alloc(0)
      this.nodes = new Directory(this.configured)
    } else if (answers.length === this.configured.length && !related) {
      this.goneAt = now
    }
  }

  /** An error if only an operator can help. */
  whyGone(now: number): CoordError | undefined {
    if (now - this.goneAt > 3000) return undefined
    return foreign(
      ` than ${this.identity.toString()}; correct the endpoints. If that cluster is gone for good, as after ` +
        'a rebuild, name its replacement with cluster or COORD_CLUSTER and restart this program',
    )
  }
}
