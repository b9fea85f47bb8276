// Rule 7: a clock that also counts a suspend, and the pause of a virtual machine.
//
// Node's hrtime stops during both. Two coarser clocks show how much it has missed.

'use strict'

const { readFileSync } = require('node:fs')

/** A time daemon can slow hrtime by up to a tenth, and Node cannot read the unadjusted clock. */
const SLOWEST_RATE = 0.9
const JUMP_MS = 500

/** A file that shows a clock in seconds, rounded down to `stepMs`. */
class Reference {
  constructor (path, stepMs, readEveryMs) {
    Object.assign(this, { path, stepMs, readEveryMs, readAt: -Infinity, missedMs: 0 })
    this.low = -Infinity // The bounds of this clock's offset from the one that it corrects.
    this.high = Infinity
  }

  /** Returns the time of `clock`, plus all that it has missed. */
  correct (clock) {
    const before = clock()
    if (before - this.readAt < this.readEveryMs) return before + this.missedMs
    this.readAt = before
    const shown = this._read()
    const after = clock()
    if (!Number.isNaN(shown)) this._compare(shown - after, shown + this.stepMs - before)
    return after + this.missedMs
  }

  _read () {
    try {
      return parseFloat(readFileSync(this.path, 'latin1')) * 1000
    } catch {
      return NaN // The next good reading still shows what was missed.
    }
  }

  _compare (low, high) {
    const gap = low - this.high
    if (gap > JUMP_MS) { // Assume the longest gap that the readings allow.
      this.missedMs += high - this.low
      Object.assign(this, { low, high })
    } else if (gap > 0) { // Probably drift. If it is more, later readings add the rest.
      this.missedMs += gap
      Object.assign(this, { low, high: low })
    } else if (high < this.low) { // The reference was set back.
      Object.assign(this, { low, high })
    } else {
      Object.assign(this, { low: Math.max(this.low, low), high: Math.min(this.high, high) })
    }
  }
}

const uptime = new Reference('/proc/uptime', 10, 0)
const rtc = new Reference('/sys/class/rtc/rtc0/since_epoch', 1000, 50) // Slow to read.

const awake = () => Number(process.hrtime.bigint()) / 1e6
const sinceBoot = () => uptime.correct(awake)
/** Milliseconds since an arbitrary start. */
const now = () => rtc.correct(sinceBoot)

now()
/** For `Open.host_clock`. */
const hostClock = rtc.high < Infinity ? 'rtc' : ''

module.exports = { now, hostClock, SLOWEST_RATE }
