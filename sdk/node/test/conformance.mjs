// The SDK's executable for the kit in docs/reference/conformance.md.

import { setTimeout as sleep } from 'node:timers/promises'

import { Client, configFromEnv } from 'coordSDK'

const { COORD_GROUP: group, COORD_MEMBER: id, CONFORMANCE_LOCK: mode } = process.env
const pause = (ms, signal) => sleep(ms, null, { signal }).catch(() => {})

async function work({ term, signal, valid }) {
  console.log(`start ${term} ${Date.now()}`)
  while (!signal.aborted) {
    const time = Date.now()
    if (valid()) console.log(`job ${term} ${time}`)
    await pause(20, signal)
  }
  await sleep(Number(process.env.CONFORMANCE_STOP_MS))
  console.log(`stop ${term} ${Date.now()}`)
}

async function repeatLock(name, outer, job) {
  const options = { name, noWait: mode === 'no-wait', timeoutMs: +process.env.CONFORMANCE_WAIT_MS }
  while (!outer.aborted) {
    const use = new AbortController()
    const signal = mode === 'cancel' ? use.signal : outer
    await client
      .withLock({ ...options, signal }, (grant) => {
        setTimeout(() => use.abort(), 200)
        return job(grant)
      })
      .catch((error) => console.error(error.message))
    await pause(100, outer)
  }
}

console.log('supports locks node-list')
const client = new Client({ ...configFromEnv(), tokenFile: process.env.COORD_TOKEN_FILE })
const stopping = new AbortController()
const { signal } = stopping
process.on('SIGTERM', () => stopping.abort())

const inner = (grant) => repeatLock(group, grant.signal, work)
if (!mode) await client.run({ group, id, signal }, work)
else if (mode === 'in-member') await client.run({ group: `${group}-outer`, id, signal }, inner)
else if (mode === 'in-lock') await repeatLock(`${group}-outer`, signal, inner)
else await repeatLock(group, signal, work)
await client.close()
