import { lost } from './errors'
import type { Command, Report } from './messages'
import type { Scope } from './nesting'
import { Permit } from './permit'
import type { Thread } from './thread'
import type { Grant, Work } from './types'

export type Outcome<T> = { value: T } | { error: unknown }

/** One call of work, and the source of its grant. */
export class Job<T> {
  readonly grant: Grant
  /** Set when the work has settled, and never if it was not called. */
  outcome: Outcome<T> | undefined
  /** Why the work was stopped before it settled, if it was. */
  stoppedBy: unknown
  private readonly run: number
  private readonly permit: Permit
  private readonly stopping = new AbortController()
  private lapsed = false

  constructor(
    { run, slot, term, permit }: Report & { kind: 'start' },
    readonly scope: Scope,
    private readonly thread: Thread,
    private readonly send: (command: Command) => void,
  ) {
    this.run = run
    this.permit = new Permit(permit)
    const ready = (): void => send({ kind: 'ready', run })
    this.grant = { term, slot, signal: this.stopping.signal, valid: () => this.valid(), ready }
  }

  stop(reason: unknown): void {
    if (this.stopping.signal.aborted) return
    // If the work has just settled, `perform` learns that before this callback, and otherwise after it.
    void Promise.resolve().then(() => {
      if (!this.outcome) this.stoppedBy = reason
    })
    this.stopping.abort(reason)
  }

  /** Calls the work, unless the grant has already ended. It never rejects. */
  async perform(work: Work<T>): Promise<void> {
    if (this.permit.begin() && this.valid()) {
      this.thread.working++
      try {
        this.outcome = { value: await this.scope.run(() => work(this.grant)) }
      } catch (error) {
        this.outcome = { error }
      }
      this.thread.working--
    }
    this.scope.end()
    this.stop(lost('its work has settled'))
  }

  private valid(): boolean {
    if (this.lapsed || this.stopping.signal.aborted) return false
    if (this.thread.clock.now() < this.permit.stopAt) return true
    // A renewal may arrive at this moment. The work will end, and that must not count as its choice.
    this.lapsed = true
    this.send({ kind: 'lapsed', run: this.run })
    return false
  }
}
