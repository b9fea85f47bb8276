import type { Backoff } from '../lease/backoff'
import type { Report, SessionRequest } from '../messages'
import { within } from '../signals'
import type { Remote } from './remote'
import { type EventLoop, Session } from './session'
import { Surveys } from './surveys'

/** How long a release is repeated, and how long `close` waits for it. */
const RELEASE_MS = 60_000
const CLOSE_MS = 1500
/** Further sessions repeat their release only for `CLOSE_MS`. */
const MAX_RELEASING = 4096

/** The background thread's side of a client: what outlasts its sessions. */
export class Client {
  readonly surveys: Surveys
  /** By group and id, for members whose work has failed. */
  private readonly backoffs = new Map<string, Backoff>()
  /** The ends of sessions whose release is unconfirmed, and since when it is. */
  private readonly releasing = new Map<Promise<void>, number>()

  constructor(
    readonly remote: Remote,
    private readonly eventLoop: EventLoop,
  ) {
    this.surveys = new Surveys(remote)
  }

  begin(
    request: SessionRequest,
    report: (report: Report) => void,
  ): { session: Session; done: Promise<void> } {
    const { remote, backoffs, releasing } = this
    const key = `${request.open.group} ${request.open.member}`
    function beginRelease(backoff: Backoff): number {
      const now = remote.clock.now()
      backoffs.set(key, backoff)
      for (const [other, one] of backoffs) if (one.isOver(now)) backoffs.delete(other)
      return releasing.set(done, now).size > MAX_RELEASING ? CLOSE_MS : RELEASE_MS
    }
    const session = new Session(request, {
      remote,
      surveys: this.surveys,
      eventLoop: this.eventLoop,
      backoff: backoffs.get(key),
      report,
      beginRelease,
    })
    const done = session.run().finally(() => releasing.delete(done))
    return { session, done }
  }

  /** Call it when no work runs any more. */
  async close(): Promise<void> {
    for (const [done, since] of [...this.releasing]) {
      await within(Math.max(0, since + CLOSE_MS - this.remote.clock.now()), done)
    }
    this.remote.close()
  }
}
