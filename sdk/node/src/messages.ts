// What the application's thread and the background thread tell each other.

import type { Open } from '../generated/coord/api/v1/Open'
import type { Settings } from './config'
import type { ErrorCode } from './errors'
import type { Urgency } from './lease/run'
import type { Primary } from './types'

export interface SessionRequest {
  open: Open
  stopMarginMs?: number
  timeoutMs?: number
  /** The caller seems to be part of the work that holds this lock. */
  nested?: boolean
}

export type Level = 'info' | 'warn' | 'error'

/** An error loses its class and code between threads. */
export interface Failure {
  code: ErrorCode
  message: string
}

/** The first message under an id. Later ones in both directions have the same id. */
export type Request =
  | { kind: 'client'; settings: Settings }
  | { kind: 'session'; client: number; request: SessionRequest }
  | { kind: 'watch' | 'primary'; client: number; group: string }

export type Command =
  /** For a client, this means to close it. */
  | { kind: 'cancel'; timedOut?: boolean }
  | { kind: 'ready'; run: number }
  /** The application's thread has found the grant invalid by its own reading of the clock. */
  | { kind: 'lapsed'; run: number }
  | { kind: 'stopped'; run: number; failed: boolean }

export type Report =
  | { kind: 'log'; level: Level; text: string }
  | { kind: 'start'; run: number; slot: number; term: bigint; permit: SharedArrayBuffer }
  | { kind: 'stop'; run: number; cause: string }
  | { kind: 'urgency'; run: number; urgency: Urgency }
  /** The answer to `stopped`. `cause` is why the work had to stop, if it had to. */
  | { kind: 'stopped'; run: number; cause: string | undefined }
  /** No work runs or will start. The release goes on until `done`. */
  | { kind: 'left'; failure?: Failure }
  | { kind: 'primary'; primary: Primary | null }
  /** The process has to end. See exit.ts. */
  | { kind: 'exit'; text: string; gate: Int32Array; flushUntil: number }
  /** The last message under an id. */
  | { kind: 'done'; failure?: Failure }

/** The background thread sends a probe to see whether the event loop runs, and gets it back. */
export type ToBackground = ((Request | Command) & { id: number }) | { kind: 'probe' }
export type ToApplication = (Report & { id: number }) | { kind: 'probe' }

export function logLine(message: string, fields: Record<string, string | number | bigint>): string {
  const pairs = Object.entries(fields).map(([key, value]) => {
    const text = String(value)
    return ` ${key}=${/[\s"=]/.test(text) ? JSON.stringify(text) : text}`
  })
  return `coord: ${message}${pairs.join('')}`
}
