// The API's methods, loaded from the .proto files, and the errors of the nodes.

import { join } from 'node:path'

import type { ServiceError } from '@grpc/grpc-js'
import { loadSync, type MessageTypeDefinition } from '@grpc/proto-loader'

import type { DiscoveryServiceDefinition } from '../../generated/coord/api/v1/DiscoveryService'
import type { MemberServiceDefinition } from '../../generated/coord/api/v1/MemberService'
import type { ErrorInfo__Output } from '../../generated/errors/ErrorInfo'
import type { Status__Output } from '../../generated/errors/Status'
import { CoordError, type ErrorCode } from '../errors'

const api = loadSync(
  ['coord/api/v1/member.proto', 'coord/api/v1/discovery.proto', 'status.proto'],
  {
    includeDirs: [join(__dirname, '..', '..', 'proto')],
    longs: String, // Rule 8: a term has 64 bits, and a number only 53.
    enums: String,
    defaults: true,
    oneofs: true,
  },
)

export const members = api['coord.api.v1.MemberService'] as unknown as MemberServiceDefinition
export const discovery = api[
  'coord.api.v1.DiscoveryService'
] as unknown as DiscoveryServiceDefinition
const status = api['errors.Status'] as MessageTypeDefinition<object, Status__Output>
const errorInfo = api['errors.ErrorInfo'] as MessageTypeDefinition<object, ErrorInfo__Output>

const CODES: Partial<Record<string, ErrorCode>> = {
  NOT_FOUND: 'NOT_FOUND',
  INVALID_ARGUMENT: 'INVALID',
  PERMISSION_DENIED: 'DENIED',
  UNAUTHENTICATED: 'DENIED',
  UNAVAILABLE: 'UNAVAILABLE',
  NOT_LEADER: 'UNAVAILABLE',
  OUTCOME_UNKNOWN: 'UNAVAILABLE',
}
const PREFIXES: Partial<Record<ErrorCode, string>> = {
  LOCKED: 'the lock is not free',
  NOT_FOUND: 'no such group',
  INVALID: 'invalid request',
  DENIED: 'access denied',
  WRONG_CLUSTER: 'an endpoint leads to another cluster',
}

export function nodeError(
  { reason, metadata }: Pick<ErrorInfo__Output, 'reason' | 'metadata'>,
  message: string,
  cause?: unknown,
): CoordError {
  let code = CODES[reason] ?? 'REFUSED'
  if (reason === 'CONFLICT' && 'holder' in metadata) code = 'LOCKED'
  if (metadata.foreign_cluster) code = 'WRONG_CLUSTER'
  return new CoordError(code, `${PREFIXES[code] ?? reason}: ${message}`, { cause })
}

/** The node's own error, or undefined if the status comes from gRPC or a proxy. */
export function fromStatus(error: ServiceError): CoordError | undefined {
  const [bytes] = error.metadata?.get('grpc-status-details-bin') ?? []
  try {
    const info = (bytes ? status.deserialize(bytes as Buffer).details : [])
      .filter(({ typeUrl }) => typeUrl.endsWith('/google.rpc.ErrorInfo'))
      .map(({ value }) => errorInfo.deserialize(value))
      .find(({ domain }) => domain === 'coord')
    return info && nodeError(info, error.details, error)
  } catch {
    return undefined // No node sends malformed details.
  }
}
