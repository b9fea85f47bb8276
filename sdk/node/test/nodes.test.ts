import assert from 'node:assert/strict'
import { test } from 'node:test'

import { Directory } from '../src/background/directory'

const list = (epoch: number, ...addresses: string[]): Parameters<Directory['update']>[2] => ({
  epoch: String(epoch),
  nodes: addresses.map((api) => ({ name: api[0]!, api })),
})

test('a listed address is used once it has answered, and until it is removed', () => {
  const nodes = new Directory(['proxy:1'])
  assert.ok(nodes.update('proxy:1', 'a', list(2, 'a:1', 'b:1', '127.0.0.1:1', '0.0.0.0:1')))
  assert.deepEqual([nodes.usable(), nodes.untested()], [['proxy:1'], ['b:1']])
  assert.ok(!nodes.update('b:1', 'b', list(1, 'b:1', 'c:1')))
  assert.deepEqual([nodes.usable(), nodes.untested()], [['proxy:1', 'b:1'], []])
  nodes.update('proxy:1', 'c', list(3, 'c:1'))
  assert.deepEqual([nodes.usable(), nodes.isRemoved('proxy:1')], [['proxy:1'], false])
})
