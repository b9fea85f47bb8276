// node service.js NAME: joins the group and prints its role changes until Ctrl-C.

'use strict'

const { endpoints, credentials, token, cluster } = require('./environment')
const { Member } = require('./member')

const name = process.argv[2]
let lastError = null

const member = new Member('payments', name, {
  endpoints,
  credentials,
  token,
  cluster,
  onError: (error) => {
    if ((error.code ?? error.message) !== lastError) console.error(`${name} retries after: ${error.message}`)
    lastError = error.code ?? error.message
  },
  onPromote: (term) => console.log(`${name} is primary, term ${term}`),
  onDemote: async (term, why) => console.log(`${name} is no longer primary: ${why}`)
})

for (const signal of ['SIGINT', 'SIGTERM']) {
  process.once(signal, async () => {
    await member.leave()
    process.exit()
  })
}
