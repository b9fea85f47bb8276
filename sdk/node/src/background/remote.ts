import { type ClientDuplexStream, Metadata, type ServiceError } from '@grpc/grpc-js'
import type { MethodDefinition } from '@grpc/proto-loader'

import type { ResponseHeader__Output } from '../../generated/coord/api/v1/ResponseHeader'
import type { Clock } from '../clock'
import type { Settings } from '../config'
import { explainHandshake } from '../credentials'
import { CoordError, hasCode } from '../errors'
import { type Level, logLine } from '../messages'
import { onAbort } from '../signals'
import { fromStatus } from './api'
import { Cluster } from './cluster'
import { type Connection, Connections } from './connections'
import { CredentialFiles } from './credential-files'

export const SILENT = new CoordError('UNAVAILABLE', 'the node does not answer')

interface Response {
  header: ResponseHeader__Output | null
}
type Method<Request, Reply> = MethodDefinition<Request, never, unknown, Reply>

interface CallOptions {
  /** Ends the call. If the reason is a `CoordError`, the next call gets a new connection. */
  signal: AbortSignal
  /** Lets another cluster answer. */
  anyCluster?: boolean
}

/** A client's way to the nodes: it chooses endpoints, and makes calls that stay with the cluster. */
export class Remote {
  readonly cluster: Cluster
  readonly credentials: CredentialFiles
  readonly connections = new Connections()
  /** Called when a response has a new list of nodes, and when it comes from another cluster. */
  onNewList = (): void => {}
  onWrongCluster = (): void => {}
  /** The endpoint at which new calls begin. */
  preferred = ''
  private readonly closing = new AbortController()
  /** Aborted by `close`, which ends all calls. */
  readonly closed: AbortSignal = this.closing.signal
  private readonly renewals: NodeJS.Timeout

  constructor(
    readonly settings: Settings,
    readonly clock: Clock,
    private readonly write: (level: Level, text: string) => void,
  ) {
    this.cluster = Cluster.of(settings)
    this.credentials = new CredentialFiles(settings, (error) =>
      this.log('warn', 'keeping the previous credentials', { error }),
    )
    this.renewals = setInterval(() => void this.credentials.reload(), 5000)
    const { token, tls } = this.credentials.current
    if (token && !tls) this.log('warn', 'the token is sent in clear text: set caFile or COORD_CA')
  }

  close(): void {
    clearInterval(this.renewals)
    this.closing.abort()
    this.connections.retireAllBut([])
  }

  log(level: Level, message: string, fields: Parameters<typeof logLine>[1] = {}): void {
    this.write(level, logLine(message, fields))
  }

  /** Never empty. Those of removed nodes are a last resort, and need not be included. */
  endpoints(withRemoved = false): string[] {
    const { nodes } = this.cluster
    const all = this.settings.onlyEndpoints ? this.settings.endpoints : nodes.usable()
    const present = all.filter((endpoint) => !nodes.isRemoved(endpoint))
    return withRemoved || present.length === 0 ? all : present
  }

  /** The endpoint at which a new call begins. */
  first(): string {
    const all = this.endpoints()
    return all.includes(this.preferred) ? this.preferred : all[0]!
  }

  /** The endpoint to try next, for a caller that has made so many attempts in vain. */
  after(endpoint: string, attempts: number): string {
    const all = this.endpoints(attempts >= this.endpoints().length)
    return all[(all.indexOf(endpoint) + 1) % all.length]!
  }

  /** Makes a call with one response. */
  async ask<Request, Reply extends Response>(
    endpoint: string,
    method: Method<Request, Reply>,
    request: Request,
    { timeoutMs, ...options }: Partial<CallOptions> & { timeoutMs: number },
  ): Promise<Reply> {
    const attempt = new AbortController()
    const timer = setTimeout(() => attempt.abort(SILENT), timeoutMs)
    const forget = onAbort(options.signal, () => attempt.abort())
    let reply: Reply | undefined
    try {
      await this.call(endpoint, method, {
        ...options,
        signal: attempt.signal,
        begin: (stream) => stream.end(request),
        receive: (response) => (reply = response),
      })
    } finally {
      clearTimeout(timer)
      forget()
    }
    if (!reply) throw SILENT
    return reply
  }

  /** Makes a call of any kind, and settles at its end. An error of `receive` ends it too. */
  async call<Request, Reply extends Response>(
    endpoint: string,
    method: Method<Request, Reply>,
    options: CallOptions & {
      begin: (stream: ClientDuplexStream<Request, Reply>, connection: Connection) => void
      receive: (response: Reply) => void
    },
  ): Promise<void> {
    const { signal, anyCluster } = options
    const credentials = await this.credentials.reload()
    signal.throwIfAborted()
    this.closed.throwIfAborted()
    const metadata = new Metadata()
    if (credentials.token) metadata.set('authorization', `Bearer ${credentials.token}`)
    if (!anyCluster) this.cluster.describeIn(metadata)
    const connection = this.connections.acquire(endpoint, credentials)
    const { path, requestSerialize: encode, responseDeserialize: decode } = method
    const stream = connection.client.makeBidiStreamRequest(path, encode, decode, metadata)
    return new Promise((resolve, reject) => {
      let ended = false
      let undo: (() => void)[] = []
      // It acts at once, because the caller may open the next stream in the same step.
      const end = (error?: Error): void => {
        if (ended) return
        ended = true
        for (const forget of undo) forget()
        stream.cancel()
        if (error instanceof CoordError) this.connections.retire(connection)
        this.connections.release(connection)
        if (hasCode(error, 'WRONG_CLUSTER')) this.onWrongCluster()
        if (error) reject(error)
        else resolve()
      }
      undo = [signal, this.closed].map((one) => onAbort(one, () => end(one.reason as Error)))
      stream.on('data', (response: Reply) => {
        if (ended) return
        try {
          if (!anyCluster && this.cluster.accept(endpoint, response.header)) this.onNewList()
          options.receive(response)
        } catch (error) {
          end(error as Error)
        }
      })
      stream.on('error', (error: ServiceError) => {
        const hint = explainHandshake(credentials, error.message)
        const text = hint ? `${hint} (${error.message})` : error.message
        end(fromStatus(error) ?? new CoordError('UNAVAILABLE', text, { cause: error }))
      })
      stream.on('end', end)
      options.begin(stream, connection)
    })
  }
}
