import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join, relative } from 'node:path'
import { test } from 'node:test'

const SOURCES = join(__dirname, '../../src')

test('no modules import each other, not even for types', () => {
  const checked = new Set<string>()
  function check(name: string, importers: string[]): void {
    assert.ok(!importers.includes(name), [...importers, name].join(' imports '))
    if (checked.has(name) || name.startsWith('../generated')) return
    checked.add(name)
    const source = readFileSync(join(SOURCES, `${name}.ts`), 'utf8')
    for (const [, path] of source.matchAll(/ from '(\.[^']*)'/g)) {
      check(relative(SOURCES, join(SOURCES, name, '..', path!)), [...importers, name])
    }
  }
  for (const entry of ['index', 'testing', 'background/main']) check(entry, [])
  assert.ok(checked.has('background/surveys'))
})
