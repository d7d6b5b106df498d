import { expect, test } from 'vitest'
import { managerUrl } from '../src/state/managerProtection'

test.each([
  ['192.0.2.50/24', '7443', 'https://192.0.2.50:7443'],
  ['2001:db8::50/64', '7443', 'https://[2001:db8::50]:7443'],
  ['hasys.example.com', '', 'https://hasys.example.com'],
  ['two words', '7443', ''],
  ['', '7443', ''],
])('the address %j with port %j is the URL %j', (address, port, url) => {
  expect(managerUrl(address, port)).toBe(url)
})
