import { readFileSync } from 'node:fs'
import { create, fromJson, type JsonObject } from '@bufbuild/protobuf'
import { createInstance } from 'i18next'
import { createElement } from 'react'
import { renderToStaticMarkup } from 'react-dom/server'
import { I18nextProvider } from 'react-i18next'
import { expect, test } from 'vitest'
import { ProtectionChecklist } from '../src/components/ProtectionChecklist'
import { GroupViewSchema } from '../src/generated/hasys/v1/api_pb'
import { MonitorSpecSchema } from '../src/generated/hasys/v1/monitors_pb'
import { MonitorSchema } from '../src/generated/hasys/v1/objects_pb'
import { getFailoverTrigger } from '../src/state/monitors'

const protection = JSON.parse(readFileSync('src/i18n/en/protection.json', 'utf8'))
const i18n = createInstance()
await i18n.init({ lng: 'en', resources: { en: { translation: { protection } } } })

function render(redundant: boolean, specs?: JsonObject[]): string {
  const cluster = {
    id: 'shop',
    name: 'shop',
    role: 'Viewer',
    error: '',
    nodes: new Map(),
    groups: new Map(),
    events: [],
  }
  const view = create(GroupViewSchema, { active: 'n1', redundant })
  const stored = specs && {
    resources: [],
    events: [],
    monitors: specs.map((spec) => fromJson(MonitorSchema, { spec })),
  }
  return renderToStaticMarkup(
    createElement(I18nextProvider, { i18n }, createElement(ProtectionChecklist, { cluster, view, stored })),
  )
}

test.each([
  ['{"action": "Failover", "on": "All"}', 'atOnce'],
  ['{"action": "Failover", "on": "Standby"}', 'never'],
  ['{"action": "Restart", "restart": {"resource": "db"}}', 'afterRestarts'],
  ['{"action": "Restart", "restart": {"then": "Stop"}}', 'never'],
  ['{"action": "Alert", "service": {"hung": "Failover"}}', 'atOnce'],
  ['{"action": "Alert", "service": {}}', 'never'],
])('the monitor %s causes a failover: %s', (spec, trigger) => {
  expect(getFailoverTrigger(fromJson(MonitorSpecSchema, JSON.parse(spec)))).toBe(trigger)
})

test('the checklist counts a monitor that restarts first, and makes no claim before the monitors are loaded', () => {
  expect(render(true, [{ action: 'Restart' }])).toContain(protection.restartMonitors_one)
  expect(render(true, [{ action: 'Restart' }])).not.toContain(protection.noMonitors)
  expect(render(true, [{ action: 'Alert' }])).toContain(protection.noMonitors)
  expect(render(true)).not.toContain(protection.noMonitors)
})

test('the checklist promises no automatic failover without a standby', () => {
  expect(render(true)).toContain(protection.auto)
  expect(render(false)).not.toContain(protection.auto)
  expect(render(false)).toContain(protection.unavailable)
})
