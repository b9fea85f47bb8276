// The thread that reads the RTC. A reading can be slow, and must delay no heartbeat.

import { openSync } from 'node:fs'
import { parentPort, workerData } from 'node:worker_threads'

import { Clock, type ClockState, readSeconds } from '../clock'
import { messageOf } from '../errors'
import { HostClock, RTC } from '../host-clock'

let file: number | undefined
let failures = 0
const host = new HostClock(new Clock(workerData as ClockState), () =>
  readSeconds((file ??= openSync(RTC, 'r'))),
)

setInterval(() => {
  try {
    host.compare()
    failures = 0
  } catch (error) {
    if (++failures === 75) parentPort?.postMessage(messageOf(error))
  }
}, 40)
