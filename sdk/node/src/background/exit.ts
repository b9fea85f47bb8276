// Rule 13: ends the process and its descendants. Any step may block, so they share a time limit.

import { write } from 'node:fs'
import { createRequire } from 'node:module'

import { killAll, stopDescendants } from '../children'
import { awake } from '../clock'
import { endProcess, EXIT_STATUS, Gate } from '../exit'
import { within } from '../signals'

/** Once it is set, no session acts any more. */
export let exiting = false

export interface Exit {
  /** The time until the deadline. It is negative after a freeze. */
  leftMs: number
  text: string
  /** Asks the application's thread to log the text and to exit when the gate is open. */
  announce(gate: Int32Array, flushUntil: number): void
  /** Tells the nodes why. */
  report(): Promise<unknown>
}

export async function exit(plan: Exit): Promise<void> {
  exiting = true
  const limit = plan.leftMs > 0 ? Math.min(plan.leftMs * 0.75, 1000) : 200
  const began = awake()
  const until = (part: number): number => began + part * limit - awake()
  const gate = new Int32Array(new SharedArrayBuffer(4))
  plan.announce(gate, began + 0.4 * limit)
  const reported = plan.report()
  let descendants = stopDescendants()
  await within(Math.max(0, until(0.25)), reported)
  Atomics.wait(gate, 0, Gate.Asked, Math.max(0, until(0.25)))
  Atomics.wait(gate, 0, Gate.Flushing, Math.max(0, until(0.5)))
  const state = Atomics.load(gate, 0)
  // The work has gone on meanwhile, and may have started more.
  if (state === Gate.Flushing || state === Gate.Flushed) descendants = stopDescendants()
  const blocked = state === Gate.Asked || state === Gate.Flushing
  const toStderr = (note: string): Promise<unknown> =>
    new Promise((done) => write(2, `${plan.text} note="${note}"\n`, done))
  if (blocked) {
    const ms = Math.max(0, until(state === Gate.Asked ? 0.5 : 0.65))
    await within(ms, toStderr('the event loop does not respond'))
    interrupt(descendants)
  }
  killAll(descendants)
  Atomics.store(gate, 0, Gate.Open)
  Atomics.notify(gate, 0)
  Atomics.wait(gate, 0, Gate.Open, Math.max(0, until(0.8)))
  // A logger may write only in a listener of the exit, which is about to be cut off.
  if (!blocked) void toStderr('an ordinary exit takes too long')
  Atomics.wait(gate, 0, Gate.Open, Math.max(0, until(1)))
  process.kill(process.pid, 'SIGKILL')
}

/**
 * Has the main thread exit in the middle of its JavaScript. That gives the usual status, and works in
 * the first process of a container, which cannot kill itself. It opens no port.
 *
 * That exit can end this thread before it has killed the descendants, so the main thread does too.
 */
function interrupt(descendants: number[]): void {
  const kills = descendants.map((pid) => `try { process.kill(${pid}, 'SIGKILL') } catch {}\n`)
  try {
    const inspector = createRequire(__filename)('node:inspector') as typeof import('node:inspector')
    const session = new inspector.Session()
    session.connectToMainThread()
    session.post('Runtime.evaluate', {
      expression: `${kills.join('')};(${endProcess.toString()})(${EXIT_STATUS})`,
    })
    session.disconnect()
  } catch {
    // Node.js was built without the inspector, or denies its use.
  }
}
