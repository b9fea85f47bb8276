import type { Duration } from '../../generated/google/protobuf/Duration'

/** An absent duration is 0. */
export const milliseconds = (span: Duration | null | undefined): number =>
  Number(span?.seconds ?? 0) * 1000 + (span?.nanos ?? 0) / 1e6

export const duration = (ms: number): Duration => ({
  seconds: Math.floor(ms / 1000),
  nanos: Math.floor((ms % 1000) * 1e6),
})
