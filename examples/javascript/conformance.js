// The executable for the conformance kit. docs/reference/conformance.md has its contract.

'use strict'

const { setTimeout: sleep } = require('node:timers/promises')
const environment = require('./environment')
const { Member } = require('./member')

const { COORD_GROUP, COORD_MEMBER, CONFORMANCE_STOP_MS } = process.env
let jobs

const member = new Member(COORD_GROUP, COORD_MEMBER, {
  ...environment,
  onError: (error) => console.error(error.message),
  onPromote: (term) => {
    console.log(`start ${term} ${Date.now()}`)
    jobs = setInterval(() => {
      const time = Date.now()
      if (member.isPrimary()) console.log(`job ${term} ${time}`)
    }, 20)
  },
  onDemote: async (term, why) => {
    clearInterval(jobs)
    console.error(`demoted: ${why}`)
    await sleep(Number(CONFORMANCE_STOP_MS))
    console.log(`stop ${term} ${Date.now()}`)
  }
})

process.once('SIGTERM', async () => {
  await member.leave()
  process.exit()
})
