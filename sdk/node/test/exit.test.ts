import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'

/** It ends the process once the command runs, and gets no CPU after its first kill. */
const THREAD = `
  const sleep = (ms) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms)
  const { kill } = process
  process.kill = (pid, signal) => kill(pid, signal) && signal === 'SIGKILL' && sleep(Infinity)
  const { exit } = require(${JSON.stringify(join(__dirname, '../src/background/exit.js'))})
  while (!require('node:fs').existsSync('running')) sleep(10)
  exit({ leftMs: 50, text: 'exiting', announce() {}, async report() {} })`

const MAIN = `
  new worker_threads.Worker(${JSON.stringify(THREAD)}, { eval: true }).on('online', () =>
    child_process.execSync('(: >running; exec sleep 300); echo went on', { stdio: 'inherit' }))`

const options = { skip: process.platform !== 'linux', timeout: 60_000 }

test('an exit of the main thread leaves no descendant behind', options, async (t) => {
  const cwd = mkdtempSync(join(tmpdir(), 'coord-'))
  const child = spawn(process.execPath, ['-e', MAIN], { cwd, detached: true })
  let closed = false
  t.after(() => {
    if (!closed) process.kill(-child.pid!, 'SIGKILL')
    rmSync(cwd, { recursive: true })
  })
  await once(child, 'close') // That waits for every process that has its output.
  closed = true
  assert.equal(child.exitCode, 70)
})
