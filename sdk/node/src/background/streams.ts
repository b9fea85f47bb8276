import type { Writable } from 'node:stream'

import type { SessionRequest } from '../../generated/coord/api/v1/SessionRequest'
import type { SessionResponse__Output } from '../../generated/coord/api/v1/SessionResponse'
import type { Credentials } from '../credentials'
import { CoordError } from '../errors'
import type { Machine } from '../lease/machine'
import { members } from './api'
import type { Connection } from './connections'
import { Failures } from './failures'
import { type Remote, SILENT } from './remote'

const MAX_QUEUED = 256

/** One Session stream. */
export class Link {
  readonly ending = new AbortController()
  connection: Connection | undefined
  private stream: Writable | undefined
  /** What was sent before there was a stream. */
  private readonly queue: SessionRequest[] = []

  constructor(
    readonly endpoint: string,
    private readonly onWritten: () => void,
  ) {}

  begin(stream: Writable, connection: Connection): void {
    this.stream = stream
    this.connection = connection
    for (const request of this.queue.splice(0)) this.send(request)
  }

  /** It may lose the message, because the machine repeats whatever stays unanswered. */
  send(request: SessionRequest): void {
    if ((this.stream?.writableLength ?? this.queue.length) >= MAX_QUEUED) return
    if (this.stream) this.stream.write(request, this.onWritten)
    else this.queue.push(request)
  }
}

export interface StreamEvents {
  receive(link: Link, response: SessionResponse__Output): void
  fail(link: Link, error: unknown): void
}

/** A session's search for a node that answers. */
export class Streams {
  /** That of the last attempt or answer. Empty before the first. */
  endpoint = ''
  /** Since the last answer. */
  attempts = 0
  attemptAt = 0
  failures: Failures
  /** Oldest first. Messages go to the last, and the first to answer is kept. */
  private links: Link[] = []
  private written = false
  /** Those at the last attempt. */
  private credentials: Credentials | undefined

  constructor(
    private readonly remote: Remote,
    private readonly machine: Machine,
    private readonly isLock: boolean,
    private readonly events: StreamEvents,
  ) {
    this.failures = new Failures(remote)
  }

  /** Whether a node may have got a request. */
  get mayHaveSent(): boolean {
    return (this.written ||= this.links.some(({ connection }) => connection?.isEstablished))
  }

  /** How many attempts try every node. A single address may lead to several. */
  private get round(): number {
    const { length } = this.remote.endpoints()
    return length === 1 || this.remote.settings.endpoints.length === 1
      ? Math.max(length, 4)
      : length
  }

  send(request: SessionRequest): void {
    this.links.at(-1)?.send(request)
  }

  /** Schedules the next attempt, for the case that no answer comes. */
  expectAnswer(now: number): void {
    if (this.links.length > 0) this.schedule(now)
  }

  /** Opens a further stream, also to present renewed credentials before the old ones expire. */
  attemptIfDue(now: number): void {
    const { remote, machine, links } = this
    const credentials = remote.credentials.current
    const renewed = credentials !== this.credentials && this.attemptAt === Infinity
    if (now < this.attemptAt && !renewed) return
    const inVain = Math.max(this.attempts, this.failures.count)
    this.endpoint = this.endpoint ? remote.after(this.endpoint, inVain) : remote.first()
    const repeatsOpen = links.length > 0 && machine.opening
    // Later calls may be too short to find out that the node is silent.
    if (repeatsOpen) remote.preferred = this.endpoint
    for (const { endpoint, connection } of links) {
      if (connection && endpoint === this.endpoint) remote.connections.retire(connection)
    }
    // Only one stream may answer a member's Open. A lock gets the same session id on each.
    if (links.length > this.round || (repeatsOpen && !this.isLock)) this.drop(links[0]!, SILENT)
    this.attempts++
    this.attemptAt = Infinity
    this.credentials = credentials
    machine.resend()
    void this.carry(new Link(this.endpoint, () => (this.written = true)))
  }

  /** This stream reaches a majority, so it becomes the only one. */
  answered(link: Link): void {
    if (link !== this.links.at(-1)) this.machine.resend()
    while (this.links[0] !== link) this.drop(this.links[0]!, SILENT)
    for (const newer of this.links.slice(1)) this.drop(newer)
    this.endpoint = this.remote.preferred = link.endpoint
    this.decided()
  }

  /** No answer is outstanding. `refusal` is what the last one said, if it was an error. */
  decided(refusal?: CoordError): void {
    this.attempts = 0
    this.attemptAt = Infinity
    this.failures = new Failures(this.remote, refusal)
  }

  /** Goes on without the stream. Returns an error if all endpoints refuse the client. */
  failed(now: number, link: Link, error: unknown): CoordError | undefined {
    this.drop(link, error)
    const { pause, refusal } = this.failures.add(link.endpoint, error)
    if (this.links.length === 0) this.attemptAt = now + pause
    if (now < this.machine.deadline) {
      // A short lease cannot afford the whole pause.
      this.attemptAt = Math.min(this.attemptAt, now + pause)
      this.schedule(now)
    }
    // Only silence lengthens the timeout of Open.
    if (this.links.length === 0 && this.machine.opening)
      this.attempts = Math.max(0, this.attempts - 1)
    return refusal
  }

  close(): void {
    for (const link of this.links) this.drop(link)
  }

  private schedule(now: number): void {
    // If all nodes are slow, more streams would make them slower.
    const time = this.links.length > this.round ? Infinity : now
    const patience = this.machine.patience(time, this.attempts, this.round)
    this.attemptAt = Math.min(this.attemptAt, now + patience)
  }

  private async carry(link: Link): Promise<void> {
    const { signal } = link.ending
    let failure: unknown = new CoordError('UNAVAILABLE', 'the node has ended the stream')
    this.links.push(link)
    try {
      await this.remote.call(link.endpoint, members.Session, {
        signal,
        begin: (stream, connection) => link.begin(stream, connection),
        receive: (response) => {
          if (response.redirect) throw new CoordError('UNAVAILABLE', 'the node is shutting down')
          this.written = true
          this.events.receive(link, response)
        },
      })
    } catch (error) {
      failure = error
    }
    if (!signal.aborted) this.events.fail(link, failure)
  }

  /** With a cause, the stream's connection is not used for further ones. */
  private drop(link: Link, cause?: unknown): void {
    this.written = this.mayHaveSent
    this.links = this.links.filter((other) => other !== link)
    link.ending.abort(cause)
  }
}
