// Where the nodes are and how to authenticate, from the variables that coordctl reads too.

'use strict'

const { readFileSync } = require('node:fs')
const grpc = require('@grpc/grpc-js')

const [ca, key, cert] = ['COORD_CA', 'COORD_KEY', 'COORD_CERT']
  .map((variable) => process.env[variable] ? readFileSync(process.env[variable]) : null)

module.exports = {
  endpoints: (process.env.COORD_ENDPOINTS || '127.0.0.1:7101').split(','),
  credentials: ca ? grpc.credentials.createSsl(ca, key, cert) : grpc.credentials.createInsecure(),
  token: process.env.COORD_TOKEN,
  cluster: process.env.COORD_CLUSTER
}
