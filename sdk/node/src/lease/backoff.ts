import type { Beat } from '../../generated/coord/api/v1/Beat'

/**
 * Spaces out a member's terms after failed work or refused grants, and has the nodes prefer other
 * members meanwhile.
 */
export class Backoff {
  /** Empty once a further term has started. */
  reason = ''
  /** No term starts before this time. */
  until = 0
  private pause = 0
  private resetAt = 0

  /** Whether the last failure has no effect any more. */
  isOver(now: number): boolean {
    return now >= this.resetAt
  }

  add(now: number, reason: string): void {
    if (this.isOver(now)) this.pause = 0
    // Many slots may fail together.
    if (now >= this.until) {
      this.pause = Math.min(Math.max(2 * this.pause, 500), 10_000)
      this.until = now + this.pause
    }
    this.reason = reason
    this.resetAt = now + 60_000
  }

  /**
   * It stays degraded after the pause, so that two failing members do not pass the slot between them
   * while a third is healthy.
   */
  health(now: number): Pick<Beat, 'health' | 'detail'> {
    if (!this.reason || this.isOver(now)) return { health: 'HEALTH_HEALTHY' }
    return { health: now < this.until ? 'HEALTH_FAILED' : 'HEALTH_DEGRADED', detail: this.reason }
  }
}
