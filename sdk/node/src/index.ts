export { Client } from './client'
export { type Config, configFromEnv, type Logger } from './config'
export { CoordError, type ErrorCode } from './errors'
export type { Grant, Lock, Member, Primary, Work } from './types'
