// The application thread's part in a forced exit. Only the main thread can choose the exit status.
// background/exit.ts has the other part, and ends the process itself if this one is late.

import { isMainThread } from 'node:worker_threads'

export const EXIT_STATUS = 70

/** The states of the cell by which the two threads agree. */
export const Gate = { Asked: 0, Logged: 1, Open: 2 } as const

/** Runs no more of the application's code until the descendants are dead. */
export function awaitGate(gate: Int32Array): void {
  Atomics.compareExchange(gate, 0, Gate.Asked, Gate.Logged)
  Atomics.notify(gate, 0)
  Atomics.wait(gate, 0, Gate.Logged, 2000)
}

/** `process.exit` waits for file operations and other threads, which may hang or be the work. */
export function endProcess(): void {
  const waits = process.getActiveResourcesInfo().some((kind) => /^FSReq|^MessagePort/.test(kind))
  if (waits || !isMainThread) process.kill(process.pid, 'SIGKILL')
  process.exit(EXIT_STATUS)
}
