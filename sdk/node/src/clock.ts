import { existsSync, openSync, readSync } from 'node:fs'

/** A time daemon can slow the clock by a tenth, and Node.js cannot read the unadjusted one. */
export const SLOWEST_RATE = 0.9

const UPTIME = '/proc/uptime'
const [SUSPENDED, PAUSED] = [0, 1]

/** The first number in a file that shows seconds, in milliseconds. */
export function readSeconds(file: number): number {
  const text = Buffer.alloc(32)
  return parseFloat(text.toString('latin1', 0, readSync(file, text, 0, text.length, 0))) * 1000
}

/** What the threads of a process share, so that their clocks agree. */
export interface ClockState {
  /** Milliseconds to add to `awake`, for suspends and for pauses. Neither ever decreases. */
  offsets: BigInt64Array
  /** The descriptor of a file that counts a suspend, in steps of 10 ms. Only Linux needs one. */
  uptime?: number
}

const processUptime = process.uptime.bind(process)

/**
 * Monotonic milliseconds, which are the same in all threads. It is the clock of `process.hrtime`,
 * but the fake timers of an application's tests replace that function, and `performance.now` too.
 */
export const awake = (): number => processUptime() * 1000

/** The clock of leases, which counts a suspend and the pause of a virtual machine (rule 7). */
export class Clock {
  static create(uptimeFile = UPTIME): Clock {
    const offsets = new BigInt64Array(new SharedArrayBuffer(16))
    if (!existsSync(uptimeFile)) return new Clock({ offsets })
    const uptime = openSync(uptimeFile, 'r')
    offsets[SUSPENDED] = BigInt(Math.floor(readSeconds(uptime) - awake()))
    return new Clock({ offsets, uptime })
  }

  constructor(readonly state: ClockState) {}

  /** Positive milliseconds that never decrease. */
  now(): number {
    return this.sinceBoot() + Number(Atomics.load(this.state.offsets, PAUSED))
  }

  /** Like `now`, without the pauses of a virtual machine. */
  sinceBoot(): number {
    const { offsets, uptime } = this.state
    const shown = uptime === undefined ? NaN : readSeconds(uptime)
    const time = awake()
    // The uptime is rounded down and was read first, so the offset is at least this.
    const least = Math.floor(shown - time)
    for (;;) {
      const offset = Atomics.load(offsets, SUSPENDED)
      if (!(least > offset)) return 1 + time + Number(offset)
      Atomics.compareExchange(offsets, SUSPENDED, offset, BigInt(least))
    }
  }

  addPause(ms: number): void {
    Atomics.add(this.state.offsets, PAUSED, BigInt(Math.ceil(ms)))
  }
}
