import type { Owner } from './call'
import { CoordError } from './errors'
import { Urgency } from './lease/run'
import { INTERRUPTED, onUrgency } from './nesting'
import { checkName } from './requests'
import { onAbort } from './signals'
import { errorOf } from './thread'
import type { Primary } from './types'

/** A reader that is further behind misses the oldest changes. */
const MAX_UNREAD = 256

/** Yields what the background thread finds out about a primary. It ends quietly with the signal. */
export async function* discover(
  owner: Owner,
  kind: 'watch' | 'primary',
  group: string,
  signal: AbortSignal | undefined,
): AsyncGenerator<Primary | null, void> {
  checkName('group', group)
  const { thread, closing } = owner
  closing.throwIfAborted()
  let unread: (Primary | null)[] = []
  let ended = false
  let failure: CoordError | undefined
  let wake = (): void => {}
  const id = thread.begin({ kind, client: owner.id, group }, (report) => {
    if (ended) return
    if (report.kind === 'primary') unread = [...unread, report.primary].slice(-MAX_UNREAD)
    if (report.kind === 'done') end(report.failure && errorOf(report.failure))
    wake()
  })
  // It does not wait for the reader, who may never ask again.
  const letGo = thread.hold()
  function end(error?: CoordError): void {
    if (ended) return
    ;[ended, failure] = [true, error]
    thread.send(id, { kind: 'cancel' })
    letGo()
    wake()
  }
  const undo = [
    onAbort(signal, () => end()),
    onAbort(closing, () => end(closing.reason as CoordError)),
    onUrgency({ own: Urgency.Urgent }, () => end(new CoordError('UNAVAILABLE', INTERRUPTED))),
  ]
  try {
    while (!signal?.aborted) {
      if (unread.length > 0) yield unread.shift()!
      else if (failure) throw failure
      else if (ended) return
      else await new Promise<void>((resolve) => (wake = resolve))
    }
  } finally {
    end()
    for (const forget of undo) forget()
  }
}
