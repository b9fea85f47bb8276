// The rules of the protocol, on a scripted clock.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import type { Open } from '../generated/coord/api/v1/Open'
import type { Roles } from '../generated/coord/api/v1/Roles'
import type { SessionResponse } from '../generated/coord/api/v1/SessionResponse'
import { members } from '../src/background/api'
import { duration, milliseconds } from '../src/lease/durations'
import { Machine } from '../src/lease/machine'
import { EXPIRED, type Run } from '../src/lease/run'
import type { Output } from '../src/lease/state'

const START = 3_600_000

/** It happens to a member whose latest work is `run`. */
type Event = (machine: Machine, now: number, run: Run) => unknown
/** The time, the event, and what the next step must do. */
type Script = [number, Event, string][]

const { responseSerialize, responseDeserialize } = members.Session
const message =
  (response: SessionResponse): Event =>
  (machine, now) =>
    machine.receive(now, responseDeserialize(responseSerialize(response)))
const id = (name: string): Buffer => Buffer.from(name)

const tick: Event = () => {}
const stopped: Event = (machine, now, run) => machine.stopped(now, run)
const lapsed: Event = (machine, now, run) => machine.lapse(now, run)
const ready: Event = (machine, _, run) => machine.ready(run)
const leave: Event = (machine, now) => machine.leave(now, true)
const resend: Event = (machine) => machine.resend()
const drained: Event = (machine) => machine.drained(lastWithdrawal!)
const blocked =
  (ms: number): Event =>
  (machine, now) =>
    machine.blocked(now, ms)
const fail: Event = (machine, now, run) => {
  machine.stopped(now, run)
  machine.fail(now, run, 'failed')
}

const opened = (name: string): Event =>
  message({
    opened: {
      sessionId: id(name),
      lease: duration(3000),
      heartbeat: duration(1000),
      maxClockDriftPpm: 10_000,
    },
  })
const refused = (requestId: string, reason: string): Event =>
  message({ openFailed: { requestId, reason } })
const ack = (name: string, sequence: number, appliedIndex = 1000): Event =>
  message({ header: { appliedIndex }, acks: { acks: [{ sessionId: id(name), sequence }] } })
const advice = (heartbeatSteps: number): Event => message({ acks: { heartbeatSteps } })
const roles = (name: string, index: number, term: number | string, more: Roles = {}): Event =>
  message({ roles: { sessionId: id(name), index, owned: term ? [{ term }] : [], ...more } })
const request = (name: string, term: number): Event =>
  message({
    releaseRequested: { sessionId: id(name), slotTerm: { term }, timeout: duration(3000) },
  })
const closed = (name: string, cause: string): Event =>
  message({ closed: { sessionId: id(name), cause } })
const ROUTED = { drainTimeout: duration(60_000), requestTimeout: duration(60_000) }

function describe(out: Output): string {
  const sent = out.send.flatMap(({ open, beats, released, close, handover }) => [
    open && `open ${open.requestId}`,
    open?.withdrawn && 'withdrawn',
    ...(beats?.beats ?? []).flatMap(({ sequence, taken, health }) => [
      `beat ${Number(sequence)}`,
      taken?.length && 'taken',
      health === 'HEALTH_FAILED' && 'failed',
    ]),
    ...(released?.slotTerms ?? []).map(({ term }) => `released ${Number(term)}`),
    released?.unrenewedFor && `unrenewed ${milliseconds(released.unrenewedFor)}`,
    close && 'close',
    handover?.leaving && 'handover',
    handover?.prepared && 'prepared',
  ])
  const work = [
    out.overdue && 'exit',
    out.stop.length && 'stop',
    ...out.start.map(({ term }) => `start ${term}`),
  ]
  return [...work, ...sent, out.withdraw && 'withdraw', out.done && 'done']
    .filter(Boolean)
    .join(', ')
}

function newMachine(margin?: number, open: Open = {}): Machine {
  let requests = 0
  return new Machine(open, margin, () => String(++requests))
}

let lastWithdrawal: Output['withdraw']

function play(script: Script, machine = newMachine()): Run {
  let run!: Run
  for (const [ms, event, expected] of script) {
    event(machine, START + ms, run)
    const out = machine.step(START + ms)
    assert.equal(`${ms}: ${describe(out)}`, `${ms}: ${expected}`)
    run = out.start[0] ?? run
    lastWithdrawal = out.withdraw ?? lastWithdrawal
  }
  return run
}

/** After this, the work must stop at 1,923 ms, the exit is at 2,623 ms, and the deadline at 2,673 ms. */
// prettier-ignore
const PROMOTION: Script = [[0, tick, 'open 1'], [0, opened('a'), 'beat 1'], [0, roles('a', 5, 7), ''], [400, ack('a', 1), 'start 7']]

// prettier-ignore
const AFTER_PROMOTION: Record<string, Script> = {
  'the lease counts from sending': [
    [1922, tick, 'beat 2'], [1923, tick, 'stop'], [2622, tick, 'beat 3'], [2623, tick, 'exit']],
  'a renewal keeps the term': [
    [699, tick, ''], [700, tick, 'beat 2'], [1922, ack('a', 2), 'beat 3'], [2621, tick, ''], [2623, tick, 'stop, beat 4']],
  'a renewal within the margin saves the term': [
    [1900, tick, 'beat 2'], [1923, tick, 'stop'], [2000, stopped, ''], [2672, ack('a', 2), 'start 7, beat 3']],
  'but the work starts again only when it has stopped': [
    [1900, tick, 'beat 2'], [1923, ack('a', 2), 'stop'], [2700, stopped, 'start 7, beat 3']],
  'and not after a request': [
    [1900, tick, 'beat 2'], [2000, stopped, 'stop'], [2100, request('a', 7), 'released 7'], [2200, ack('a', 2), '']],
  'nor in another session': [
    [2000, stopped, 'stop, beat 2'], [2100, opened('b'), 'beat 3'], [2100, ack('b', 3), ''], [2100, roles('b', 1, 7), 'released 7']],
  'work that found its grant invalid just before a renewal starts again': [
    [1900, tick, 'beat 2'], [1922, ack('a', 2), ''], [1923, lapsed, 'stop'], [1924, stopped, 'start 7']],
  'failed work is released before the session is closed': [
    [500, fail, 'stop, beat 2, failed, released 7'], [510, roles('a', 6, 0), 'close']],
  'a renewal at the deadline is only for later terms': [
    [2000, stopped, 'stop, beat 2'], [2673, ack('a', 2), 'released 7, unrenewed 2673'],
    [2690, roles('a', 6, 7), ''], [2690, roles('a', 7, '1152921504606846977'), 'start 1152921504606846977']],
  'other messages are ignored': [
    [1000, roles('a', 4, 0), 'beat 2'], [1000, roles('b', 9, 0), ''], [1000, request('a', 6), ''],
    [1000, request('b', 7), ''], [1000, closed('b', ''), ''], [1000, opened('a'), ''],
    [1000, ack('b', 2), ''], [1000, ack('a', 3), ''], [1923, tick, 'stop, beat 3']],
  'work has one margin after a freeze': [
    [9000, tick, 'stop, beat 2'], [9749, closed('a', 'expired'), ''], [9750, tick, 'exit']],
  'a release follows the work and is repeated': [
    [500, request('a', 7), 'stop'], [700, tick, 'beat 2'], [700, stopped, 'released 7'],
    [1400, tick, 'beat 3, released 7'], [2100, roles('a', 6, 0), 'beat 4']],
  'the release timeout ends stuck work': [
    [500, request('a', 7), 'stop'], [1900, tick, 'beat 2'], [1900, ack('a', 2), ''], [3499, tick, 'beat 3'], [3500, tick, 'exit']],
  'renewals give no time for a lost slot': [
    [1900, roles('a', 6, 0), 'stop, beat 2'], [1900, ack('a', 2), ''], [2623, tick, 'exit, beat 3']],
  'the next term waits for the work': [
    [500, roles('a', 6, 8), 'stop'], [600, stopped, 'start 8']],
  'so does its release': [
    [500, request('a', 8), 'stop'], [600, stopped, 'released 8']],
  'a lower term is refused in a later session': [
    [500, closed('a', 'expired'), 'stop'], [500, stopped, 'open 2'], [500, opened('a'), ''], [500, opened('b'), 'beat 2'],
    [500, ack('b', 2), ''], [600, roles('b', 1, 6), 'beat 3, failed, released 6']],
  'a new session inherits no lease': [
    [500, opened('b'), 'stop, beat 2'], [500, stopped, ''], [500, roles('b', 1, 8), ''], [500, ack('b', 2), 'start 8']],
  'a rollback replaces the session': [
    [1000, tick, 'beat 2'], [1000, ack('a', 2, 4), 'stop'], [1000, stopped, 'close'], [1000, closed('a', 'closed'), 'open 2']],
  'readiness is repeated until acknowledged': [
    [500, ready, 'beat 2, taken'], [600, resend, 'beat 3, taken'], [1300, ack('a', 2), 'beat 4']],
  'readiness is repeated after a vouched heartbeat': [
    [500, ready, 'beat 2, taken'], [1200, ack('a', 2, 0), 'beat 3, taken']],
  'an event loop that is blocked for the release timeout costs the term': [
    [500, blocked(9999), ''], [700, blocked(10_000), 'stop, beat 2, failed'], [800, stopped, 'released 7']],
  'leaving closes after the work': [
    [500, leave, 'stop'], [1000, tick, 'beat 2'], [1100, stopped, 'close'], [1300, tick, 'close'], [1300, closed('a', 'closed'), 'done']],
  'leaving waits for routers': [
    [500, ready, 'beat 2, taken'], [500, roles('a', 6, 7, ROUTED), ''], [500, leave, 'handover'], [700, tick, 'handover'],
    [800, request('a', 7), 'withdraw'], [850, drained, 'stop'], [900, stopped, 'close']],
  'but not when the lease is at risk': [
    [500, ready, 'beat 2, taken'], [500, roles('a', 6, 7, ROUTED), ''], [500, leave, 'handover'], [1701, tick, 'stop, beat 3']],
  'the last of several slots waits for routers': [
    [500, roles('a', 6, 7, { ...ROUTED, slotCount: 2 }), ''],
    [500, request('a', 7), 'withdraw'], [550, drained, 'stop'], [600, stopped, 'released 7']],
  'there is nothing to prepare': [
    [500, roles('a', 6, 7, { prepareTimeout: duration(60_000) }), 'prepared']],
}

for (const [name, script] of Object.entries(AFTER_PROMOTION)) {
  test(name, () => void play([...PROMOTION, ...script]))
}

test('the request id changes only when the request is decided', () => {
  // prettier-ignore
  play([[0, tick, 'open 1'], [0, refused('1', 'OUTCOME_UNKNOWN'), ''], [0, resend, 'open 1'],
    [0, refused('1', 'SESSION_LOST'), 'open 2'], [0, refused('1', 'SESSION_LOST'), ''],
    [0, refused('2', 'ALREADY_EXISTS'), ''], [500, tick, 'open 3'],
    [500, leave, ''], [999, resend, 'open 3, withdrawn'], [999, opened('a'), 'close']])
})

test("an outage does not use up the release timeout of a lock's job", () => {
  const short = roles('a', 6, 7, { releaseTimeout: duration(100) })
  for (const lock of [undefined, 'LOCK_MODE_WAIT'] as const) {
    // prettier-ignore
    play([...PROMOTION, [1900, short, 'beat 2'], [1923, tick, 'stop'], [2599, ack('a', 2), ''],
      [2773, tick, lock ? 'beat 3' : 'exit, beat 3'], [4523, tick, 'exit, beat 4']], newMachine(0, { lock }))
  }
})

test("a lock's job may block the event loop", () => {
  play([...PROMOTION, [500, blocked(1e6), '']], newMachine(0, { lock: 'LOCK_MODE_WAIT' }))
})

test('a failure delays the next term', () => {
  const machine = newMachine()
  machine.backoff.add(START, 'failed')
  // prettier-ignore
  play([[0, tick, 'open 1'], [0, opened('a'), 'beat 1, failed'], [0, roles('a', 5, 7), ''],
    [499, ack('a', 1), ''], [500, tick, 'start 7, beat 2']], machine)
})

test('every node is tried before the work must stop, with any margin', () => {
  for (const [margin, interval, stopAt] of [
    [0, 700, 1923],
    [1, 1000, 2672],
    [1e6, 367, 1173],
  ] as const) {
    for (const nodes of [3, 5, 7]) {
      const machine = newMachine(margin)
      const run = play([...PROMOTION.slice(0, 3), [0, ack('a', 1), 'start 7']], machine)
      let now = machine.step(START).wake
      assert.deepEqual([now - START, run.stopAt - START], [interval, stopAt])
      for (let attempts = 0; attempts < nodes; attempts++)
        now += machine.patience(now, attempts, nodes)
      assert.ok(now < run.stopAt)
      assert.equal(machine.patience(run.deadline, nodes, nodes), 4000)
    }
  }
})

// The machine gets messages in any order, and is woken only when it asks for that.
test('random events never let work outlast its lease', () => {
  let [starts, state] = [0, 1]
  const random = (below: number): number => (state = (state * 48271) % 2147483647) % below
  for (let round = 0; round < 300; round++) {
    const machine = newMachine()
    const [sentAt, deadlines] = [new Map<string, number>(), new Map<string, number>()]
    let [now, sequence] = [START, 0]
    let run: Run | undefined
    let last: Run | undefined
    let lost = false // The last term must not start again.
    const timeLeft = (): number => (deadlines.get(String(last?.session)) ?? 0) - now
    for (let i = 0; i < 300; i++) {
      const [name, term] = [String(Math.floor((i + random(9)) / 60)), Math.floor(i / 9) + random(3)]
      lost ||= timeLeft() <= 0
      if (random(2)) {
        const acked = Math.max(0, sequence - random(2))
        ack(name, acked)(machine, now, run!)
        const deadline = (sentAt.get(`${name}/${acked}`) ?? 0) + 2673
        deadlines.set(name, Math.max(deadlines.get(name) ?? 0, deadline))
      } else if (run?.cause && random(4) < 2) {
        lost = machine.stopped(now, run) !== EXPIRED || lost
        run = undefined
      } else {
        const events = [
          opened(name),
          roles(name, i + random(9), term),
          request(name, term & ~1),
          resend,
          tick,
        ]
        events[random(5)]!(machine, now, run!)
      }
      const out = machine.step(now)
      for (const next of out.start) {
        const resumes = next.term === last?.term && !lost && next.session.equals(last.session)
        assert.ok(!run && (next.term > (last?.term ?? 0) || resumes), `round ${round}`)
        ;[run, last, lost] = [next, next, false]
        starts++
      }
      for (const { beats, released } of out.send) {
        const [beat] = beats?.beats ?? []
        lost ||= Boolean(released)
        if (beat) sentAt.set(`${String(beat.sessionId)}/${(sequence = Number(beat.sequence))}`, now)
        else assert.ok(!run, `round ${round}: only heartbeats are sent while work runs`)
      }
      assert.ok(!run || timeLeft() > (run.cause ? 0 : 750), `round ${round}`)
      if (out.overdue) break
      now = Math.min(out.wake, now + random(700))
    }
  }
  assert.ok(starts >= 300, `only ${starts} terms started`)
})

test('heartbeats move to the advised step', () => {
  // The wall clock shows that time at the second heartbeat. Session c has the second step.
  for (const [steps, wall, third, fourth] of [
    [1, 400, 1300, 2000],
    [2, 450, 1600, 2300],
    [1, -300, 1300, 2000], // Before 1970.
    [1, 600, 1234, 1800], // A third of the interval is the least.
    [1, 699, 1700, 2400], // The timer seems early.
  ] as const) {
    const machine = newMachine()
    machine.wallOffset = wall - 1000 - START
    // prettier-ignore
    play([
      [0, tick, 'open 1'], [0, opened('c'), 'beat 1'], [80, advice(steps), ''], [1000, tick, 'beat 2'],
      [third - 1, tick, ''], [third, tick, 'beat 3'], [fourth - 1, tick, ''], [fourth, tick, 'beat 4']], machine)
  }
})

test('no advice or wall clock delays a heartbeat', () => {
  const machine = newMachine()
  play(PROMOTION.slice(0, 2), machine)
  for (let i = 1; i < 1000; i++) {
    const now = START + 1000 * i
    advice([0, 1, 7, 700, 701, 2 ** 32 - 1][i % 6]!)(machine, now, undefined as never)
    machine.wallOffset = Math.sin(i) * 1e13
    const gap = machine.step(now).wake - now
    assert.ok(gap > 233 && gap <= 700, `a gap of ${gap}`)
  }
})
