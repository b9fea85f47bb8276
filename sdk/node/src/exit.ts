// The application thread's part in a forced exit. Only the main thread can choose the exit status.
// background/exit.ts has the other part, and ends the process itself if this one is late.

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

export const usesFiles = (): boolean =>
  process.getActiveResourcesInfo().some((name) => name.startsWith('FSReq'))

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

/**
 * Runs the listeners of `exit`, and then ends all threads at once. It is also evaluated as text, so
 * it may use only globals.
 *
 * The last step of `process.exit` would end the SDK's thread, and then wait without a limit for the
 * thread pool and other threads, which may hang or be the work. Node.js does not reveal all that its
 * pool is doing. Replacing the process keeps the status, and waits for nothing.
 */
export function endProcess(status: number): void {
  // In a worker thread, `process.exit` would end only that thread.
  if (!process.getBuiltinModule('node:worker_threads').isMainThread)
    process.kill(process.pid, 'SIGKILL')
  const internals = process as unknown as { reallyExit: (status: number) => never }
  const { reallyExit } = internals
  const replaceWith = (file: string, ...args: string[]): void => {
    try {
      process.execve?.(file, [file, ...args], {})
    } catch {
      // The file is missing, or Node.js denies its use.
    }
  }
  internals.reallyExit = (code) => {
    // Other processes share these files, and only an ordinary exit restores their modes.
    try {
      if (process.stdin.isRaw) process.stdin.setRawMode(false)
      for (const stream of [process.stdin, process.stdout, process.stderr])
        (stream as { _handle?: { setBlocking?(on: boolean): void } })._handle?.setBlocking?.(true)
    } catch {
      // The terminal is gone.
    }
    replaceWith('/bin/sh', '-c', `exit ${code}`)
    // Distroless images have no shell. A single executable application would start itself again.
    if (!process.getBuiltinModule('node:sea').isSea())
      replaceWith(process.execPath, '-e', `process.exit(${code})`)
    process.kill(process.pid, 'SIGKILL')
    return reallyExit.call(process, code) // The first process of a container cannot kill itself.
  }
  process.exit(status)
}
