const [STOP_AT, STATE] = [0, 1]
const [OFFERED, BEGUN, WITHDRAWN] = [0n, 1n, 2n]

/** The state of one grant in shared memory, so that neither thread has to wait for the other. */
export class Permit {
  private readonly cells: BigInt64Array

  constructor(readonly buffer = new SharedArrayBuffer(16)) {
    this.cells = new BigInt64Array(buffer)
  }

  /** Until when a piece of work may begin. Only the background thread sets it. */
  get stopAt(): number {
    return Number(Atomics.load(this.cells, STOP_AT))
  }

  set stopAt(time: number) {
    Atomics.store(this.cells, STOP_AT, BigInt(Math.floor(time)))
  }

  /** Returns whether the work may be called. Only one of `begin` and `withdraw` succeeds. */
  begin(): boolean {
    return Atomics.compareExchange(this.cells, STATE, OFFERED, BEGUN) === OFFERED
  }

  /** Returns whether the work has not been called, and now never will be. */
  withdraw(): boolean {
    return Atomics.compareExchange(this.cells, STATE, OFFERED, WITHDRAWN) === OFFERED
  }
}
