// Finds the pauses of a virtual machine by its RTC, which the host keeps.

import { closeSync, openSync, readFileSync } from 'node:fs'

import { type Clock, readSeconds } from './clock'
import { check, CoordError, messageOf } from './errors'

export const RTC = '/sys/class/rtc/rtc0/since_epoch'

/** The value for `Open.host_clock`. With `rtc`, the caller has to follow that clock. */
export function chooseHostClock(setting: string | undefined): string {
  if (setting === 'off') return 'off'
  if (!setting && isPhysical()) return 'physical'
  check(
    !setting || setting === 'rtc',
    'hostClock or COORD_HOST_CLOCK must be "rtc" or "off": Node.js cannot read a PTP device',
  )
  let file
  try {
    readSeconds((file = openSync(RTC, 'r')))
    return 'rtc'
  } catch (error) {
    if (!setting) return 'none'
    throw new CoordError('INVALID', `hostClock is "rtc", which is unreadable: ${messageOf(error)}`)
  } finally {
    if (file !== undefined) closeSync(file)
  }
}

/** It can tell only on x86. Any other machine may be a guest. */
function isPhysical(): boolean {
  try {
    const info = readFileSync('/proc/cpuinfo', 'latin1')
    return info.includes('\nflags') && !info.includes(' hypervisor')
  } catch {
    return false
  }
}

/** Compares the guest's clock with one of the host that shows whole seconds. */
export class HostClock {
  /** The bounds of the host's clock minus the guest's. */
  private low = -Infinity
  private high = Infinity
  /** The host's last value, and when it first appeared. */
  private shown = NaN
  private shownAt = 0

  constructor(
    private readonly guest: Pick<Clock, 'sinceBoot' | 'addPause'>,
    private readonly read: () => number,
  ) {}

  /** Adds the time that the guest has lost to its clock. Throws if the reading is unusable. */
  compare(): void {
    const began = this.guest.sinceBoot()
    const value = this.read()
    const ended = this.guest.sinceBoot()
    if (Number.isNaN(value)) throw new Error('it shows no number')
    if (value !== this.shown) [this.shown, this.shownAt] = [value, ended]
    // When it catches up, that is no pause.
    else if (began - this.shownAt > 1200) throw new Error('it stands still')

    const [low, high] = [value - ended, value + 1000 - began]
    const certain = low - this.high
    if (certain > 500) {
      this.guest.addPause(high - this.low) // A pause counts as long as it may have been.
      ;[this.low, this.high] = [low, high]
    } else if (certain > 0) {
      this.guest.addPause(certain) // Drift, or a short pause whose rest shows at the next tick.
      this.low = this.high = low
    } else if (high < this.low) {
      ;[this.low, this.high] = [low, high] // The host's clock was set back, or is slower.
    } else {
      ;[this.low, this.high] = [Math.max(this.low, low), Math.min(this.high, high)]
    }
  }
}
