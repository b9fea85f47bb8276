// An HTTP server that listens only while it is the primary. `coordctl service add --sdk --port`
// sets the three variables.

import { once } from 'node:events'
import { createServer } from 'node:http'

import { Client, configFromEnv } from 'coordSDK'

const { COORD_GROUP: group, COORD_MEMBER: id, COORD_ADDRESS: address } = process.env
if (!address) throw new Error('set COORD_GROUP, COORD_MEMBER, and COORD_ADDRESS as HOST:PORT')
const [, host, port] = /^\[?(.*?)\]?:(\d+)$/.exec(address)

async function serve(grant) {
  const server = createServer((request, response) => {
    if (!grant.valid()) return response.writeHead(503).end('not the primary')
    response.end(id) // A real service would write here, with grant.term.
  })
  await once(server.listen(Number(port), host), 'listening')
  grant.ready()
  if (!grant.signal.aborted) await once(grant.signal, 'abort')
  // In a planned move, the routers have drained by now. Idle and slow callers must not delay the
  // stop. If your handlers are asynchronous, also wait for those that have passed the check.
  server.close()
  server.closeAllConnections()
}

const stopping = new AbortController()
for (const name of ['SIGINT', 'SIGTERM']) process.on(name, () => stopping.abort())

const client = new Client(configFromEnv())
await client.run({ group, id, address, reportsReady: true, signal: stopping.signal }, serve)
await client.close()
