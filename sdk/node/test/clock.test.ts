import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'

import { Clock } from '../src/clock'
import { HostClock } from '../src/host-clock'

test('a suspend counts in every thread, and for good', (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'coord-'))
  t.after(() => rmSync(folder, { recursive: true }))
  const uptime = join(folder, 'uptime')
  writeFileSync(uptime, '0.00 0.00\n') // As in a container that has an uptime of its own.
  const clock = Clock.create(uptime)
  const other = new Clock(clock.state)
  const before = clock.now()
  assert.ok(before > 0 && before < 3_600_000)
  writeFileSync(uptime, '3600.00 0.00\n')
  assert.ok(clock.now() >= 3_600_000)
  writeFileSync(uptime, '')
  other.addPause(1000)
  assert.ok(other.now() >= 3_601_000)
})

test('fake timers do not move the clock', (t) => {
  const clock = Clock.create()
  const before = clock.now()
  t.mock.method(performance, 'now', () => 0)
  const { mock } = t.mock.method(process.hrtime, 'bigint', () => 0n)
  clock.now()
  mock.restore()
  assert.ok(clock.now() - before < process.uptime() * 1000)
})

/** Reads the RTC every 40 ms, and returns what was added to the guest's clock. */
function follow(hostAt: (guest: number) => number): number {
  let [guest, added] = [0, 0]
  const clock = { sinceBoot: () => guest, addPause: (ms: number) => (added += ms) }
  const host = new HostClock(clock, () => Math.floor(hostAt(guest) / 1000) * 1000)
  for (; guest < 20_000; guest += 40) host.compare()
  return added
}

test('the pause of a virtual machine counts in full, and at most a tick more', () => {
  for (const pause of [300, 900, 2500, 60_000]) {
    for (const phase of [0, 330, 990]) {
      const added = follow((guest) => phase + guest + (guest > 5000 ? pause : 0))
      // The readings show each tick up to 40 ms late, before the pause and after it.
      assert.ok(added >= pause - 80 && added <= pause + 1040, `${added} for ${pause}`)
    }
  }
})

test('an RTC that runs along or is set back adds nothing', () => {
  assert.equal(
    follow((guest) => 123_456 + guest),
    0,
  )
  assert.equal(
    follow((guest) => 123_456 + guest - (guest > 5000 ? 60_000 : 0)),
    0,
  )
})

test('an RTC that stands still is reported', () => {
  assert.throws(() => follow(() => 1000), /stands still/)
})
