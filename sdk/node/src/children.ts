import { existsSync, readdirSync, readFileSync, readlinkSync } from 'node:fs'

/** A search that finds further processes for so long is given up. */
const SEARCH_MS = 500

function attempt<T>(action: () => T): T | undefined {
  try {
    return action()
  } catch {
    return undefined // The process has ended or is another user's, or there is no /proc.
  }
}

const read = (path: string): string => attempt(() => readFileSync(path, 'latin1')) ?? ''
const numbersIn = (texts: string[] = []): number[] => texts.map(Number).filter(Boolean)
const list = (path: string): number[] => numbersIn(attempt(() => readdirSync(path)))

function childrenOf(parents: number[]): number[] {
  if (existsSync('/proc/thread-self/children')) {
    return parents.flatMap((pid) =>
      list(`/proc/${pid}/task`).flatMap((task) =>
        numbersIn(read(`/proc/${pid}/task/${task}/children`).split(' ')),
      ),
    )
  }
  // Some kernels lack those files. This takes much longer on a host with many processes.
  return list('/proc').filter((pid) => {
    const stat = read(`/proc/${pid}/stat`)
    return parents.includes(Number(stat.slice(stat.lastIndexOf(')') + 1).split(' ')[2]))
  })
}

/**
 * Stops the descendants of this process on Linux, and returns them. Unlike a killed one, a stopped
 * one lets nothing that waits for it go on to its next step.
 *
 * The search may delay an exit, because a process that it missed could work on for ever.
 */
export function stopDescendants(): number[] {
  const stopped = new Set<number>()
  const endAt = performance.now() + SEARCH_MS
  // Otherwise the numbers are those of another PID namespace.
  let searches = attempt(() => readlinkSync('/proc/self')) === String(process.pid)
  while (searches) {
    const found = childrenOf([process.pid, ...stopped]).filter((pid) => !stopped.has(pid))
    for (const pid of found) {
      stopped.add(pid)
      attempt(() => process.kill(pid, 'SIGSTOP'))
    }
    searches = found.length > 0 && performance.now() < endAt
  }
  return [...stopped]
}

export function killAll(pids: number[]): void {
  for (const pid of pids) attempt(() => process.kill(pid, 'SIGKILL'))
}
