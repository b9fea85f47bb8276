export type ErrorCode =
  /** A term ended, or the client was closed, while the work ran. It may have completed. */
  | 'LOST'
  /** A lock was not free, with `noWait` or until the wait ended. */
  | 'LOCKED'
  /**
   * The nodes did not answer in time, or the event loop was blocked. A lock's job has not run, and
   * the lock may be free.
   */
  | 'UNAVAILABLE'
  /** The group does not exist. */
  | 'NOT_FOUND'
  /** Every endpoint has refused the credentials. */
  | 'DENIED'
  /** The client was closed. */
  | 'CLOSED'
  /** An argument or the configuration is wrong. */
  | 'INVALID'
  /** The endpoints lead to another cluster, or to several. */
  | 'WRONG_CLUSTER'
  /** The nodes refuse the request for another reason, which the message gives. */
  | 'REFUSED'

/** An error of the SDK or of the nodes. The work's own errors are passed on as they are. */
export class CoordError extends Error {
  override readonly name = 'CoordError'

  constructor(
    readonly code: ErrorCode,
    message: string,
    options?: { cause?: unknown },
  ) {
    super(message, options)
  }
}

export const lost = (why: string, options?: { cause?: unknown }): CoordError =>
  new CoordError('LOST', `the term has ended: ${why}`, options)

export const hasCode = (error: unknown, code: ErrorCode): error is CoordError =>
  error instanceof CoordError && error.code === code

export const messageOf = (error: unknown): string =>
  error instanceof Error ? error.message : String(error)

export function check(condition: unknown, message: string): asserts condition {
  if (!condition) throw new CoordError('INVALID', message)
}
