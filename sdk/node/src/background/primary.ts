// Finds and follows the owner of a group's slot 0.

import type { Slot__Output } from '../../generated/coord/api/v1/Slot'
import type { WatchResponse__Output } from '../../generated/coord/api/v1/WatchResponse'
import { CoordError, hasCode } from '../errors'
import { milliseconds } from '../lease/durations'
import { onAbort, sleep } from '../signals'
import type { Primary } from '../types'
import { discovery } from './api'
import { Identity } from './cluster'
import { Failures } from './failures'
import { type Remote, SILENT } from './remote'
import type { Surveys } from './surveys'

const ANSWER_MS = 30_000

function primaryOf(slot: Slot__Output | null | undefined): Primary | null {
  if (!slot?.owner) return null
  const serving = slot.state === 'serving' || (!slot.state && !slot.movingTo)
  return { member: slot.owner, address: slot.ownerAddress, term: BigInt(slot.term), serving }
}

/** One call of `primary` or `watchPrimary`. */
export class PrimarySearch {
  private readonly ending = new AbortController()
  private failures: Failures
  /** What was last reported, in a form that can be compared. */
  private last: string | undefined
  /** Where a watch resumes, and in which cluster. */
  private index = '0'
  private cluster = new Identity()

  constructor(
    private readonly remote: Remote,
    private readonly surveys: Surveys,
    private readonly group: string,
    private readonly report: (primary: Primary | null) => void,
  ) {
    this.failures = new Failures(remote)
  }

  cancel(): void {
    this.ending.abort()
  }

  async ask(): Promise<void> {
    const { remote, group, ending } = this
    const timer = setTimeout(() => ending.abort(), ANSWER_MS)
    await this.tryNodes(async (endpoint, timeoutMs) => {
      const options = { signal: ending.signal, timeoutMs }
      const { slot } = await remote.ask(endpoint, discovery.GetPrimary, { group }, options)
      remote.preferred = endpoint
      this.report(primaryOf(slot))
    }).finally(() => clearTimeout(timer))
    if (ending.signal.aborted) throw new CoordError('UNAVAILABLE', this.failures.describeTimeout())
  }

  watch(): Promise<void> {
    return this.tryNodes((endpoint, timeoutMs) => this.follow(endpoint, timeoutMs))
  }

  /** Resolves when an attempt does, or the search has ended. */
  private async tryNodes(attempt: (endpoint: string, ms: number) => Promise<void>): Promise<void> {
    const { remote } = this
    const { signal } = this.ending
    await this.surveys.identify(this.failures, signal)
    for (let endpoint = remote.first(); !signal.aborted;) {
      const rounds = Math.floor(this.failures.count / remote.endpoints().length)
      try {
        return await attempt(endpoint, 2000 * 2 ** Math.min(rounds, 2))
      } catch (error) {
        if (hasCode(error, 'NOT_FOUND')) throw error
        // The next call may be just as short.
        if (!this.last && remote.first() === endpoint) remote.preferred = remote.after(endpoint, 0)
        if (signal.aborted) return
        const { pause, refusal } = this.failures.add(endpoint, error)
        if (refusal && !this.last) throw refusal
        await sleep(Math.max(pause, 20), signal)
      }
      endpoint = remote.after(endpoint, this.failures.count)
    }
  }

  private async follow(endpoint: string, timeoutMs: number): Promise<never> {
    const { remote, group } = this
    if (!remote.cluster.identity.matches(this.cluster)) this.index = '0'
    const attempt = new AbortController()
    const forget = onAbort(this.ending.signal, () => attempt.abort())
    let silence = setTimeout(() => attempt.abort(SILENT), timeoutMs)
    let interval = 1000
    try {
      await remote.call(endpoint, discovery.Watch, {
        signal: attempt.signal,
        begin: (stream) => stream.end({ group, afterIndex: this.index, progress: true }),
        receive: (response) => {
          interval = milliseconds(response.progressInterval) || interval
          clearTimeout(silence)
          silence = setTimeout(() => attempt.abort(SILENT), 3 * interval)
          this.failures = new Failures(remote)
          if (!response.progress) this.changed(response)
        },
      })
    } finally {
      clearTimeout(silence)
      forget()
    }
    throw new CoordError('UNAVAILABLE', 'the node has ended the watch')
  }

  private changed({ index, groups, complete, deletedGroups }: WatchResponse__Output): void {
    this.cluster = this.remote.cluster.identity
    this.index = index
    if (groups.length === 0 && (complete || deletedGroups.includes(this.group))) {
      throw new CoordError('NOT_FOUND', `no such group: ${this.group}`)
    }
    for (const { slots } of groups) {
      const primary = primaryOf(slots.find((slot) => slot.index === 0))
      const text = primary ? Object.values(primary).join() : 'none'
      if (text !== this.last) this.report(primary)
      this.last = text
    }
  }
}
