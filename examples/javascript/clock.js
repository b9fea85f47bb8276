// Rule 7: a clock that also counts a suspend, and the pause of a virtual machine.
//
// Node's hrtime stops during both. Two coarser clocks show how much it has missed. A reading of the
// RTC can be slow or hang, so a thread makes those, and `now` only adds what they have shown.

'use strict'

const { readFileSync } = require('node:fs')
const { Worker, workerData } = require('node:worker_threads')

/** A time daemon can slow hrtime by up to a tenth, and Node cannot read the unadjusted clock. */
const SLOWEST_RATE = 0.9
const READ_EVERY_MS = 40
const JUMP_MS = 500 // A smaller gap is usually drift.
const LONG_PAUSE_MS = 2500
const TOLERANCE_MS = 200 // See "Clocks" in docs/reference/protocol.md.
const UNKNOWN_LEFT_MS = 2000 // Without a lease, because an acknowledgement may be on its way.
const LATE_TICK_MS = 200 // A clock whose tick is this late stands still.
const SLOW_MS = 500 // A slower reading is used, but counts as a failure.
const FAILING_MS = 3000

/** A file that shows a clock in seconds, rounded down to `stepMs`. */
class Reference {
  constructor (path, stepMs) {
    Object.assign(this, { path, stepMs, missedMs: 0 })
    this.low = -Infinity // The bounds of this clock's offset from the one that it corrects.
    this.high = Infinity
  }

  /** Adds what `clock` has missed to `missedMs`. Returns whether the reading was good. */
  update (clock, leaseLeft = () => 0) {
    const before = clock()
    const shown = this._read()
    const after = clock()
    if (Number.isNaN(shown)) return false // The next good reading still shows what was missed.
    if (shown !== this.shown) Object.assign(this, { shown, shownAt: after })
    else if (before - this.shownAt > this.stepMs + LATE_TICK_MS) return false
    this._compare(shown - after, shown + this.stepMs - before, leaseLeft)
    return after - before <= SLOW_MS
  }

  _read () {
    try {
      return parseFloat(readFileSync(this.path, 'latin1')) * 1000
    } catch {
      return NaN
    }
  }

  _compare (low, high, leaseLeft) {
    const least = low - this.high
    const most = high - this.low
    const tolerance = most < LONG_PAUSE_MS ? TOLERANCE_MS : -TOLERANCE_MS
    if (least > JUMP_MS && most - tolerance >= leaseLeft()) { // The lease may be over.
      this.missedMs += most
      Object.assign(this, { low, high })
    } else if (least > 0) { // If more was missed, the next tick adds the rest.
      this.missedMs += least > JUMP_MS ? Math.min(most, low - this.low + READ_EVERY_MS) : least
      Object.assign(this, { low, high: low })
    } else if (high < this.low) { // The reference was set back.
      Object.assign(this, { low, high })
    } else {
      Object.assign(this, { low: Math.max(this.low, low), high: Math.min(this.high, high) })
    }
  }
}

const uptime = new Reference('/proc/uptime', 10)
const rtc = new Reference('/sys/class/rtc/rtc0/since_epoch', 1000)

// What the two threads share, in ms.
const [PAUSED, READ_AT, DEADLINE] = [0, 1, 2]
const isReader = workerData?.readerOf === __filename
const shared = isReader ? workerData.shared : new BigInt64Array(new SharedArrayBuffer(3 * 8))
const load = (index) => Number(Atomics.load(shared, index))
const store = (index, ms) => Atomics.store(shared, index, BigInt(Math.ceil(ms)))

const awake = () => Number(process.hrtime.bigint()) / 1e6
function sinceBoot () {
  uptime.update(awake)
  return awake() + uptime.missedMs
}
/** Milliseconds since an arbitrary start. */
const now = () => sinceBoot() + load(PAUSED)
/** The part of `now` that the machine has spent suspended or paused. */
const missed = () => uptime.missedMs + load(PAUSED)

const deadlines = new Map()
/** The lease that ends first decides how a pause of unknown length counts. null: it has left. */
function setDeadline (member, deadline) {
  if (deadline === null) deadlines.delete(member)
  else deadlines.set(member, deadline > now() ? deadline : now() + UNKNOWN_LEFT_MS)
  store(DEADLINE, deadlines.size && Math.min(...deadlines.values()))
}

if (isReader) {
  Object.assign(uptime, workerData.uptime)
  Object.assign(rtc, workerData.rtc)
  setInterval(() => {
    if (rtc.update(sinceBoot, () => load(DEADLINE) - now())) store(READ_AT, awake())
    store(PAUSED, rtc.missedMs)
  }, READ_EVERY_MS)
} else {
  rtc.update(sinceBoot)
  store(READ_AT, awake())
}

/** For `Open.host_clock`. */
const hostClock = rtc.high < Infinity ? 'rtc' : ''
const hostClockFails = () => hostClock !== '' && awake() - load(READ_AT) > FAILING_MS

if (hostClock && !isReader) {
  new Worker(__filename, { workerData: { readerOf: __filename, shared, uptime, rtc } }).unref()
}

module.exports = { now, missed, setDeadline, hostClock, hostClockFails, SLOWEST_RATE }
