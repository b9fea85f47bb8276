import { isIPv4 } from 'node:net'

import type { NodeList__Output } from '../../generated/coord/api/v1/NodeList'
import { hostOf } from '../config'

const MAX_NODES = 32

function isLoopback(address: string): boolean {
  const host = hostOf(address)
  return host === 'localhost' || host === '::1' || (isIPv4(host) && host.startsWith('127.'))
}

/**
 * The addresses of one cluster's nodes. A listed address may be out of this client's reach, so it is
 * used only after the cluster has answered there.
 */
export class Directory {
  private epoch = 0n
  private listed: string[] = []
  /** By endpoint that has answered, the listed address of its node. */
  private readonly leadsTo = new Map<string, string>()

  constructor(private readonly configured: string[]) {}

  /** Takes the list that a node has sent at an endpoint, and returns whether it is a new one. */
  update(endpoint: string, node: string, list: Pick<NodeList__Output, 'epoch' | 'nodes'>): boolean {
    const before = this.listed.join()
    if (list.nodes.length > 0 && BigInt(list.epoch) >= this.epoch) {
      this.epoch = BigInt(list.epoch)
      this.listed = list.nodes
        .map(({ api }) => api)
        .sort()
        .slice(0, MAX_NODES)
    }
    const address = list.nodes.find(({ name }) => name === node)?.api
    if (address) this.leadsTo.set(endpoint, address)
    for (const old of this.leadsTo.keys()) {
      if (!this.configured.includes(old) && !this.listed.includes(old)) this.leadsTo.delete(old)
    }
    return before !== this.listed.join()
  }

  /** The configured endpoints, and then the learned ones. */
  usable(): string[] {
    return this.candidates().filter((one) => this.leadsTo.has(one) || this.configured.includes(one))
  }

  untested(): string[] {
    return this.candidates().filter((one) => !this.leadsTo.has(one))
  }

  /** False for an endpoint that differs from its node's address: a proxy outlives the node. */
  isRemoved(endpoint: string): boolean {
    return this.leadsTo.get(endpoint) === endpoint && !this.listed.includes(endpoint)
  }

  /**
   * It omits the second address of a node, because each attempt should reach another node. For a
   * client on another host, a loopback address would be some other program, which must not get the token.
   */
  private candidates(): string[] {
    const { configured } = this
    const local = configured.some(isLoopback)
    const learned = this.listed.filter(
      (address) =>
        !configured.some((one) => one === address || this.leadsTo.get(one) === address) &&
        !['', '0.0.0.0', '::'].includes(hostOf(address)) &&
        (local || !isLoopback(address)),
    )
    return [...configured, ...learned]
  }
}
