// node service.js NAME: joins the group and prints its role changes until Ctrl-C.

'use strict'

const { once } = require('node:events')
const { Client, configFromEnv } = require('coordSDK')

const id = process.argv[2]

async function work ({ term, signal }) {
  console.log(`${id} is primary, term ${term}`)
  await once(signal, 'abort')
  console.log(`${id} is no longer primary: ${signal.reason.message}`)
}

const stopping = new AbortController()
for (const name of ['SIGINT', 'SIGTERM']) process.on(name, () => stopping.abort())

process.env.COORD_ENDPOINTS ||= '127.0.0.1:7101'
const client = new Client({ ...configFromEnv(), tokenFile: process.env.COORD_TOKEN_FILE })
client.run({ group: 'payments', id, signal: stopping.signal }, work).finally(() => client.close())
