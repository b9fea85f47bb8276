import { type CoordError, hasCode, messageOf } from '../errors'
import type { Remote } from './remote'

/** The failures of one caller since a node last answered it. */
export class Failures {
  count = 0
  private readonly denied = new Set<string>()
  private loggedAt = 0

  constructor(
    private readonly remote: Remote,
    private last?: unknown,
  ) {}

  /** Returns the pause before the next connection, and an error if all endpoints refuse the caller. */
  add(endpoint: string, error: unknown): { pause: number; refusal?: CoordError } {
    const { remote } = this
    const [now, endpoints] = [remote.clock.now(), remote.endpoints()]
    let refusal
    this.count++
    this.last = error
    if (hasCode(error, 'DENIED')) {
      this.denied.add(endpoint)
      if (endpoints.every((one) => this.denied.has(one))) refusal = error
    } else if (hasCode(error, 'WRONG_CLUSTER')) {
      refusal = remote.cluster.whyGone(now)
    }
    if (this.count <= endpoints.length || now - this.loggedAt > 10_000) {
      this.loggedAt = now
      remote.log('warn', 'cannot use a node', { endpoint, error: messageOf(refusal ?? error) })
    }
    const allFailed = this.count >= Math.max(2, endpoints.length)
    return { pause: allFailed ? 100 + 400 * Math.random() : 0, refusal }
  }

  /** The message for a caller whose time is up. */
  describeTimeout(): string {
    const last = this.last ? ` The last attempt: ${messageOf(this.last)}` : ''
    return `no answer from the nodes in time; are more than half of them running?${last}`
  }
}
