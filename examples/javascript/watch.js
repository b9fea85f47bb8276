// node watch.js GROUP: prints the group's primary, and then every change.

'use strict'

const grpc = require('@grpc/grpc-js')
const { DiscoveryService, connect } = require('./api')
const { endpoints, credentials, token } = require('./environment')

const group = process.argv[2]
const client = connect(DiscoveryService, endpoints[0], credentials())
const metadata = new grpc.Metadata()
if (token()) metadata.set('authorization', `Bearer ${token()}`)

const print = (slot) => console.log(slot.owner ? `primary ${slot.owner}, term ${slot.term}` : 'no primary')

function fail (error) {
  console.error(error.message)
  process.exit(1)
}

client.GetPrimary({ group }, metadata, (error, reply) => {
  if (error) fail(error)
  print(reply.slot)
  client.Watch({ group, after_index: reply.header.applied_index }, metadata)
    .on('data', ({ groups }) => groups.forEach(({ slots }) => print(slots[0])))
    .on('error', fail)
})
