import { Call, type Owner } from './call'
import { checkConfig, type Config, type Logger, type Settings } from './config'
import { discover } from './discovery'
import { check, CoordError } from './errors'
import { awaitGate, endProcess, EXIT_STATUS, flush, usesFiles } from './exit'
import { Urgency } from './lease/run'
import type { Level, Report } from './messages'
import { onUrgency, Scope } from './nesting'
import { lockRequest, memberRequest } from './requests'
import { Thread } from './thread'
import type { Lock, Member, Primary, Work } from './types'

const toStderr = (text: string): void => console.error('%s', text)
const STDERR: Logger = { info: toStderr, warn: toStderr, error: toStderr }

/**
 * A client serves any number of members, locks and watches, which share its connections. It keeps
 * the process alive only while one of them is in progress.
 */
export class Client {
  readonly #settings: Settings
  readonly #owner: Owner
  readonly #closing = new AbortController()
  readonly #calls = new Set<Promise<unknown>>()
  /** Resolves when the background thread has closed the connections. */
  readonly #disconnected: Promise<void>
  #closed: Promise<void> | undefined

  /** Checks the configuration and reads its files. It does not connect yet. */
  constructor(config: Config) {
    const settings = (this.#settings = checkConfig(config))
    const { logger = STDERR } = config
    const thread = Thread.get()
    function log(level: Level, text: string): void {
      try {
        logger[level](text)
      } catch {
        toStderr(text) // A logger's failure must not keep work from being stopped.
      }
    }
    async function exit({ text, gate, flushUntil }: Report & { kind: 'exit' }): Promise<void> {
      log('error', text)
      if (logger !== STDERR && usesFiles()) await flush(gate, flushUntil)
      awaitGate(gate)
      if (logger !== STDERR) toStderr(text) // The logger may not have written it yet.
      endProcess(EXIT_STATUS)
    }
    const disconnected = Promise.withResolvers<void>()
    this.#disconnected = disconnected.promise
    const id = thread.begin({ kind: 'client', settings }, (report) => {
      if (report.kind === 'log') log(report.level, report.text)
      else disconnected.resolve()
    })
    this.#owner = { id, thread, closing: this.#closing.signal, log, exit }
  }

  /**
   * Joins a group, and calls `work` for each term that the member is granted. Between terms the
   * member is a standby. If the lease is renewed only within the stop margin, the work is stopped
   * and then called again under the same term. The promise settles only when no work runs.
   *
   * When `member.signal` is aborted, the routers drain, the work is stopped, the member leaves the
   * group, and the promise resolves. If the work settles while its grant is valid, the member leaves
   * too, and the promise has the work's error, if any. The nodes record an error as a failure, and
   * the member's next `run` on this client first lets other members try.
   *
   * It waits through outages, and while another process has the id. It rejects with a refusal such as
   * `NOT_FOUND` or `DENIED` only before it has first joined; later it logs that and tries again.
   */
  async run(member: Member, work: Work<unknown>): Promise<void> {
    const request = memberRequest(member, this.#settings)
    const { signal, reportsReady } = member
    this.#checkCall(work, signal)
    if (signal?.aborted) return
    const readyWork: Work<unknown> = (grant) => {
      if (!reportsReady) grant.ready()
      return work(grant)
    }
    await this.#track(new Call(this.#owner, request, readyWork, signal))
  }

  /**
   * Waits for the lock, calls `work` once, releases the lock, and settles as the work did. Waiters
   * are served in order. The lock is not reentrant: a call that its own work has started waits at
   * most 5 s, and then rejects with `LOCKED`.
   *
   * If the work is stopped because the lock is lost, moved or deleted, or the client is closed, the
   * promise rejects with `LOST`, even if the work resolves. `lock.signal` asks the work to stop too,
   * but the lock stays held until the work settles, and the result is the work's own.
   */
  async withLock<T>(lock: Lock, work: Work<T>): Promise<T> {
    const { cluster, endpoints } = this.#settings
    const key = (group = ''): string => [group, cluster, ...endpoints.toSorted()].join()
    const request = lockRequest(lock, this.#settings, (group) =>
      Scope.current().some((scope) => scope.lock === key(group)),
    )
    this.#checkCall(work, lock.signal)
    lock.signal?.throwIfAborted()
    const call = new Call(this.#owner, request, work, lock.signal, key(request.open.group))
    try {
      return (await this.#track(call)) as T
    } catch (error) {
      const hasLimit = request.open.lock !== 'LOCK_MODE_WAIT' || request.timeoutMs !== undefined
      if (hasLimit || !call.wasWithdrawn) throw error
      return this.withLock(lock, work) // The event loop runs again.
    }
  }

  /**
   * The group's primary as a majority of the nodes confirms it, or null while there is none. It
   * rejects with `UNAVAILABLE` after 30 s without an answer.
   */
  async primary(group: string, { signal }: { signal?: AbortSignal } = {}): Promise<Primary | null> {
    for await (const primary of discover(this.#owner, 'primary', group, signal)) return primary
    throw signal?.reason
  }

  /**
   * Yields the group's primary and then each change, until the signal is aborted. It moves to
   * another node when one fails or hangs, and waits through outages. It throws `NOT_FOUND` when the
   * group is deleted.
   */
  watchPrimary(
    group: string,
    { signal }: { signal?: AbortSignal } = {},
  ): AsyncGenerator<Primary | null, void> {
    return discover(this.#owner, 'watch', group, signal)
  }

  /**
   * Cancels all calls, waits until their work has settled and up to 1.5 s for its release, and
   * closes the connections. A lock whose work it stops is `LOST`. Within that work, it only begins
   * to close.
   */
  async close(): Promise<void> {
    this.#closed ??= this.#close()
    if (Scope.current().some((scope) => scope.client === this.#owner.id)) return
    const { promise, resolve } = Promise.withResolvers<void>()
    void this.#closed.then(resolve)
    const forget = onUrgency({ own: Urgency.Urgent }, resolve)
    await promise
    forget()
  }

  async #close(): Promise<void> {
    const { thread, id } = this.#owner
    const letGo = thread.hold()
    this.#closing.abort(new CoordError('CLOSED', 'the client is closed'))
    await Promise.allSettled(this.#calls)
    thread.send(id, { kind: 'cancel' })
    await this.#disconnected
    letGo()
  }

  #checkCall(work: unknown, signal: unknown): void {
    check(typeof work === 'function', 'the work must be a function')
    check(!signal || signal instanceof AbortSignal, 'signal must be an AbortSignal')
    this.#closing.signal.throwIfAborted()
  }

  async #track<T>(call: Call<T>): Promise<T | undefined> {
    const letGo = this.#owner.thread.hold()
    const result = call.run()
    this.#calls.add(result)
    try {
      return await result
    } finally {
      this.#calls.delete(result)
      letGo()
    }
  }
}
