import { join } from 'node:path'
import { Worker } from 'node:worker_threads'

import { killAll, stopDescendants } from './children'
import { Clock } from './clock'
import { CoordError, messageOf } from './errors'
import { endProcess, EXIT_STATUS } from './exit'
import type { Command, Failure, Report, Request, ToApplication, ToBackground } from './messages'

export const errorOf = ({ code, message }: Failure): CoordError => new CoordError(code, message)

/**
 * The application's handle on the background thread, which does all I/O and keeps the leases, so
 * that a blocked event loop delays neither a heartbeat nor an exit. All clients share it. It lasts
 * as long as the process, because it remembers the cluster at each list of endpoints.
 */
export class Thread {
  /**
   * Jest loads the SDK anew for each test file, with new globals. Only Node's own modules stay, so
   * one of them keeps the thread, under a key that no other installation has.
   */
  static get(): Thread {
    const threads = Worker as unknown as Record<symbol, Thread | undefined>
    return (threads[Symbol.for(__filename)] ??= new Thread())
  }

  readonly clock = Clock.create()
  /** How many calls of work have not settled. */
  working = 0
  private readonly worker: Worker
  private readonly receivers = new Map<number, (report: Report) => void>()
  private lastId = 0
  private holds = 0
  private failure: Failure | undefined

  private constructor() {
    // The application's preloaded modules must not run again, but Yarn's finds the dependencies.
    const NODE_OPTIONS = process.versions.pnp ? process.env.NODE_OPTIONS : ''
    this.worker = new Worker(join(__dirname, 'background', 'main.js'), {
      workerData: this.clock.state,
      env: { ...process.env, NODE_OPTIONS },
      // The application can do nothing about the deprecation warnings of the SDK's dependencies.
      execArgv: ['--no-deprecation', '--unhandled-rejections=strict'],
    })
    this.worker.on('message', (message: ToApplication) => this.receive(message))
    this.worker.on('error', (error) => this.fail(error))
    this.worker.unref()
  }

  /** Returns the request's id. `receive` is never called before that. */
  begin(request: Request, receive: (report: Report) => void): number {
    if (this.failure) throw errorOf(this.failure)
    const id = ++this.lastId
    this.post({ ...request, id })
    this.receivers.set(id, receive)
    return id
  }

  send(id: number, command: Command): void {
    this.post({ ...command, id })
  }

  /** Keeps the process alive until the result is called. */
  hold(): () => void {
    if (this.holds++ === 0) this.worker.ref()
    return () => {
      if (--this.holds === 0) this.worker.unref()
    }
  }

  private post(message: ToBackground): void {
    this.worker.postMessage(message)
  }

  private receive(message: ToApplication): void {
    if (message.kind === 'probe') return this.post(message)
    const receive = this.receivers.get(message.id)
    if (message.kind === 'done') this.receivers.delete(message.id)
    receive?.(message)
  }

  private fail(error: unknown): void {
    const remedy = 'if you use a bundler, keep the package coordSDK out of the bundle'
    const message = `the SDK's thread has failed; ${remedy}: ${messageOf(error)}`
    if (this.working > 0) {
      // Nothing renews the leases now, or would end the work in time.
      console.error(`coord: exiting, because ${message}`, error)
      killAll(stopDescendants())
      endProcess(EXIT_STATUS)
    }
    this.failure = { code: 'UNAVAILABLE', message }
    for (const id of this.receivers.keys())
      this.receive({ kind: 'done', id, failure: this.failure })
  }
}
