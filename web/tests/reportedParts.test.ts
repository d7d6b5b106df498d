import { MantineProvider } from '@mantine/core'
import { QueryClient, QueryClientProvider } from '@tanstack/react-query'
import { createElement, type ReactNode } from 'react'
import { renderToStaticMarkup } from 'react-dom/server'
import { expect, test, vi } from 'vitest'
import { Router } from 'wouter'
import { DifferencesPanel } from '../src/components/DifferencesPanel'
import { AddParts } from '../src/pages/settings/AddParts'

vi.mock('../src/api/client', () => ({}))
vi.mock('../src/i18n/format', () => ({ useI18n: () => ({ t: (key: string) => key }) }))
vi.mock('../src/pages/new/ProposalSteps', () => ({
  ProposalSteps: ({ formKey }: { formKey: string }) => formKey,
}))
const permissions = vi.hoisted(() => ({ operate: true }))
vi.mock('../src/state/permissions', () => ({ usePermissions: () => permissions }))

const view = { name: 'shop', active: 'n1' }
const client = new QueryClient()

function render(content: ReactNode, ssrPath = '/'): string {
  const route = { ssrPath, children: createElement(MantineProvider, {}, content) }
  const page = createElement(QueryClientProvider, { client }, createElement(Router, route))
  return renderToStaticMarkup(page).replaceAll('&quot;', '"').replaceAll('&amp;', '&')
}

function renderPanel(difference: object): string {
  client.setQueryData(['differences', 'c', 'shop', 'n1', undefined, undefined], {
    differences: [difference],
    unreported: [],
  })
  return render(createElement(DifferencesPanel, { cluster: { id: 'c' }, view, allowed: true } as never))
}

test.each([
  [{ key: 'package:php' }, true, true],
  [{ key: 'package:php' }, false, false],
  [{ key: 'package:php', accepted: true }, true, false],
  [{ key: 'data:/srv' }, true, false],
])('a fix of %o (operator: %s) is offered: %s', (difference, operate, expected) => {
  permissions.operate = operate
  expect(renderPanel(difference).includes('differences.fix')).toBe(expected)
})

test.each([
  ['data:/srv/R&D 100%', ['--path=/srv/R&D 100%', '--skip=/srv/R&D 100%']],
  ['data:/srv/a%20b', ['--path=/srv/a%20b', '--skip=/srv/a%20b']],
  ['service:redis.service', ['redis.service', '--skip=redis.service']],
  ['package:php', []],
])('the buttons of %s lead to the commands that add and ignore it', (key, expected) => {
  const panel = renderPanel({ key })
  const form = createElement(AddParts, {
    cluster: { groups: new Map([['shop', { view }]]) },
    draft: { group: 'shop', changes: [] },
    group: { spec: { nodes: [] } },
  } as never)
  const forms = [...panel.matchAll(/href="([^"]+)"/g)].map(([, link]) => render(form, link))
  expect(forms.map((html) => html.match(/\["protect","--group=shop","([^"]+)"\],"n1"/)?.[1])).toEqual(
    expected,
  )
})
