// Work may call the SDK with any client, and without a signal. Such a call must not be the reason
// for an exit, so it is interrupted when the work's time runs out. Only the asynchronous context
// shows that a call is part of some work, and work may wait for any other call too.

import { AsyncLocalStorage } from 'node:async_hooks'

import { Urgency } from './lease/run'

export const INTERRUPTED = 'the call was interrupted, because work in this process has to stop'

interface Wait {
  scopes: Scope[]
  own: Urgency
  any?: Urgency
  interrupt: () => void
}

const context = new AsyncLocalStorage<Scope[]>()
const waits = new Set<Wait>()
const urgent = new Map<Scope, Urgency>()

/** One call of some work, and whatever that starts. */
export class Scope {
  private running = true

  /** The work of which the caller is a part, also indirectly. */
  static current(): Scope[] {
    return context.getStore()?.filter((scope) => scope.running) ?? []
  }

  constructor(
    readonly client: number,
    /** It names the cluster and the group of the lock that the work holds, if any. */
    readonly lock: string | undefined,
  ) {}

  run<T>(work: () => T): T {
    return context.run([...Scope.current(), this], work)
  }

  setUrgency(urgency: Urgency): void {
    if (!this.running) return
    urgent.set(this, urgency)
    for (const wait of waits) interruptIfDue(wait)
  }

  end(): void {
    this.running = false
    urgent.delete(this)
  }
}

function interruptIfDue(wait: Wait): void {
  for (const [scope, urgency] of urgent) {
    const limit = wait.scopes.includes(scope) ? wait.own : wait.any
    if (limit !== undefined && urgency >= limit && waits.delete(wait)) wait.interrupt()
  }
}

/**
 * Calls `interrupt` once work reaches an urgency: `own` for work of which the caller is a part, and
 * `any` for all. The result undoes that.
 */
export function onUrgency(
  { own, any }: { own: Urgency; any?: Urgency },
  interrupt: () => void,
): () => void {
  const wait = { scopes: Scope.current(), own, any, interrupt }
  waits.add(wait)
  interruptIfDue(wait)
  return () => waits.delete(wait)
}
