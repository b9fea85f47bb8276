// Checks the options of a member or a lock, and makes the request for its session.

import { createHash, randomBytes } from 'node:crypto'
import { hostname } from 'node:os'

import { configFromEnv, isName, type Settings } from './config'
import { check } from './errors'
import { duration } from './lease/durations'
import type { SessionRequest } from './messages'
import type { Lock, Member } from './types'

/**
 * The longest wait for a lock of a caller that seems to be part of the work under it. That work may
 * wait for the caller, or may only have started it, as with a listener or the next task of a queue.
 */
const NESTED_WAIT_MS = 5000

export function checkName(what: string, name: string): void {
  check(
    isName(name),
    `the ${what} "${name}" must have 1 to 128 letters, digits or ._:@- and begin with a letter or digit`,
  )
}

function checkTimes(times: Record<string, number | undefined>, most = 1e12): void {
  for (const [name, ms = 0] of Object.entries(times)) {
    check(
      typeof ms === 'number' && ms >= 0 && ms <= most,
      `${name} must be a number from 0 to ${most}`,
    )
  }
}

const hostName = (): string =>
  (hostname() || 'unknown').replace(/[^A-Za-z0-9.-]/g, '-').slice(0, 64)

function processFields({ hostClock }: Settings): SessionRequest['open'] {
  const incarnation = `${hostName()} pid ${process.pid} (Node.js, ${randomBytes(8).toString('hex')})`
  return { incarnation, hostClock, randomRequestId: true }
}

/**
 * Refuses the group in which this program's agent holds the role. The program would be that agent's
 * standby for ever, while the group looks healthy.
 */
function checkAgent(group: string, { endpoints }: Settings): void {
  const { COORD_REFUSE_OWN_GROUP, COORD_ROLE, COORD_GROUP } = process.env
  const sameCluster = configFromEnv().endpoints.some((one) => endpoints.includes(one))
  check(
    !(COORD_REFUSE_OWN_GROUP && COORD_ROLE && COORD_GROUP === group && sameCluster),
    `this program cannot join "${group}", because the coord-agent that runs it holds the role: ` +
      'add the service with `coordctl service add --sdk`, or set run = "sdk" in agent.toml',
  )
}

export function memberRequest(member: Member, settings: Settings): SessionRequest {
  const { group, id, address = '', zone = '', region = '', priority = 0, stopMarginMs } = member
  const labels = { ...member.labels }
  checkName('group', group)
  checkName('member id', id)
  checkAgent(group, settings)
  checkTimes({ stopMarginMs })
  check(
    typeof priority === 'number' && priority === (priority | 0),
    'priority must be an integer of 32 bits',
  )
  check(
    [address, zone, region, ...Object.values(labels)].every((text) => typeof text === 'string'),
    'address, zone, region and the values of labels must be strings',
  )
  const open = { group, member: id, address, zone, region, labels, priority, reportsServing: true }
  return { open: { ...open, ...processFields(settings) }, stopMarginMs }
}

/** `isHeld` says whether the caller is part of the work under that group's lock. */
export function lockRequest(
  lock: Lock,
  settings: Settings,
  isHeld: (group: string) => boolean,
): SessionRequest {
  const { name, timeoutMs, minHoldMs, stopMarginMs, leaseMs } = lock
  check(
    typeof name === 'string' && name && Buffer.byteLength(name) <= 512 && !/\p{Cs}/u.test(name),
    "a lock's name must have 1 to 512 bytes of UTF-8",
  )
  checkTimes({ minHoldMs, stopMarginMs, leaseMs })
  checkTimes({ timeoutMs }, Infinity)
  check(!leaseMs || lock.create, 'leaseMs needs create')
  const group = lockGroup(name)
  const noWait = lock.noWait || timeoutMs === 0
  const open: SessionRequest['open'] = {
    ...processFields(settings),
    group,
    member: `lock-${hostName()}-${process.pid}-${randomBytes(4).toString('hex')}`,
    capacity: 1,
    lock: noWait ? 'LOCK_MODE_NO_WAIT' : 'LOCK_MODE_WAIT',
    create: Boolean(lock.create),
    lease: leaseMs ? duration(Math.max(leaseMs, 1)) : null,
    minHold: minHoldMs ? duration(minHoldMs) : null,
  }
  if (noWait || !isHeld(group)) return { open, stopMarginMs, timeoutMs }
  const limit = Math.min(timeoutMs ?? Infinity, NESTED_WAIT_MS)
  return { open, stopMarginMs, timeoutMs: limit, nested: true }
}

/** See "Names of locks" in docs/reference/protocol.md. */
export function lockGroup(name: string): string {
  if (isName(name)) return name
  const escaped = name.replace(/[^A-Za-z0-9._:-]+/g, (text) =>
    Buffer.from(text).toString('hex').toUpperCase().replace(/../g, '@$&'),
  )
  const start = (isName(escaped[0]) ? '' : '0@-') + escaped
  return `${start.slice(0, 94)}@@${createHash('sha256').update(name).digest('hex').slice(0, 32)}`
}
