import { expect, test } from 'vitest'
import { getDefaultSender, splitServer } from '../src/pages/notifications/mailSettings'
import { buildServiceUrl } from '../src/pages/notifications/serviceUrls'

test('a pasted mail server is split into host, port and encryption', () => {
  expect(splitServer('mail.example:465')).toEqual({ server: 'mail.example', port: 465, security: 'tls' })
  expect(splitServer('smtp://mail.example:2525/')).toEqual({ server: 'mail.example', port: 2525 })
  expect(splitServer('smtps://mail.example')).toEqual({ server: 'mail.example', security: 'tls' })
  expect(splitServer('2001:db8::25')).toEqual({})
})

test('the default sender is the account, or else an address in the domain of the recipient', () => {
  const recipients = ['Kim <kim@example.com>']
  expect(getDefaultSender({ user: 'ops@example.org', recipients })).toBe('ops@example.org')
  expect(getDefaultSender({ user: 'ops', recipients })).toBe('hasys@example.com')
  expect(getDefaultSender({ user: '', recipients: [] })).toBe('')
})

test('the form of a service builds its URL once it is complete', () => {
  const values = {
    accountSid: 'AC1',
    authToken: ' t ',
    fromPhone: '+1 555-0100',
    toPhones: '+82 10 1, +82 10 2',
  }
  expect(buildServiceUrl('twilio', values)).toBe('twilio://AC1:t@+15550100/+82101/+82102')
  expect(buildServiceUrl('telegram', { botToken: '1:a', chatId: '-100' })).toBe('tgram://1:a/-100')
  expect(buildServiceUrl('telegram', { botToken: '1:a' })).toBe('')
})

test('a Korean mobile number gets its country code only on the Korean page', () => {
  const values = { accountSid: 'AC1', authToken: 't', fromPhone: '+1', toPhones: '010-1234-5678; +82 010 2' }
  expect(buildServiceUrl('twilio', values, 'ko')).toBe('twilio://AC1:t@+1/+821012345678/+82102')
  expect(buildServiceUrl('twilio', values, 'en')).toBe('twilio://AC1:t@+1/01012345678/+82102')
})

test('the secret of Microsoft 365 is escaped', () => {
  const values = {
    tenantId: 't',
    clientId: 'c',
    clientSecret: 'a~b+c/.',
    sender: 'ha@example.com',
    recipients: 'kim@example.com,',
  }
  expect(buildServiceUrl('microsoft', values)).toBe(
    'azure://ha@example.com/t/c/a~b%2Bc%2F./kim%40example.com',
  )
})
