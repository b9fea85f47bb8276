// The application thread's part in a forced exit. Only the main thread can choose the exit status.
// background/exit.ts has the other part, and ends the process itself if this one is late.

import { isMainThread } from 'node:worker_threads'

import { awake } from './clock'
import { sleep } from './signals'

export const EXIT_STATUS = 70

/** The states of the cell by which the two threads agree. */
export const Gate = {
  /** The application's thread has not logged the reason yet. */
  Asked: 0,
  /** It has, and its event loop goes on while files are in use. */
  Flushing: 1,
  /** It waits for `Open`, after `Flushing` or without it. */
  Flushed: 2,
  Logged: 3,
  /** The descendants are dead. */
  Open: 4,
} as const

const hasActive = (kind: string): boolean =>
  process.getActiveResourcesInfo().some((name) => name.startsWith(kind))

export const usesFiles = (): boolean => hasActive('FSReq')

function advance(gate: Int32Array, from: number, to: number): void {
  Atomics.compareExchange(gate, 0, from, to)
  Atomics.notify(gate, 0)
}

/**
 * Lets file operations finish until `awake()` shows that time. Loggers such as pino and winston write
 * in the background, and nothing tells their writes from those of the work, or from one that hangs.
 */
export async function flush(gate: Int32Array, until: number): Promise<void> {
  advance(gate, Gate.Asked, Gate.Flushing)
  while (usesFiles() && awake() < until) await sleep(1)
}

/** Runs no more of the application's code until the descendants are dead. */
export function awaitGate(gate: Int32Array): void {
  const from = Atomics.load(gate, 0)
  if (from === Gate.Open) return
  const to = from === Gate.Flushing ? Gate.Flushed : Gate.Logged
  advance(gate, from, to)
  Atomics.wait(gate, 0, to, 2000)
}

/** `process.exit` waits for file operations and other threads, which may hang or be the work. */
export function endProcess(beforeKill?: () => void): void {
  if (usesFiles() || hasActive('MessagePort') || !isMainThread) {
    beforeKill?.()
    process.kill(process.pid, 'SIGKILL')
  }
  process.exit(EXIT_STATUS)
}
