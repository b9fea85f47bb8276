// node service.js NAME: joins the group and prints its role changes until Ctrl-C.

'use strict'

const { endpoints, credentials, token } = require('./environment')
const { Member } = require('./member')

const name = process.argv[2]
let lastError = null

const member = new Member('payments', name, {
  endpoints,
  credentials,
  token,
  onError: (error) => {
    if (error.code !== lastError) console.error(`${name} retries after: ${error.message}`)
    lastError = error.code
  },
  onPromote: (term) => console.log(`${name} is primary, term ${term}`),
  onDemote: async (term, why) => console.log(`${name} is no longer primary: ${why}`)
})

for (const signal of ['SIGINT', 'SIGTERM']) {
  process.once(signal, async () => {
    await member.leave()
    setTimeout(() => process.exit(), 100)
  })
}
