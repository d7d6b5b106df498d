// Pure functions that complete the settings of a mail server, so that users type as little as possible.
import type { Mail } from '../../generated/hasys/manager/v1/manager_pb'

export const DEFAULT_PORTS: Record<string, string> = { starttls: '587', tls: '465', none: '25' }

/** Return the changes for a new port. Ports 465 and 587 each work with only one kind of encryption. */
export function withPort(port: number): Partial<Pick<Mail, 'port' | 'security'>> {
  const security = { 465: 'tls', 587: 'starttls' }[port]
  return security ? { port, security } : { port }
}

/** Return the changes that turn a server such as `smtp://mail.example.com:465` into a host and a port. */
export function splitServer(text: string): Partial<Pick<Mail, 'server' | 'port' | 'security'>> {
  const [, secure, server, port] = /^(?:smtp(s)?:\/\/)?([^:/]+)(?::(\d+))?\/?$/.exec(text) ?? []
  if (!server) return {} // An IPv6 address, or an error that the manager reports.
  return { server, ...(secure && { security: 'tls' }), ...(port && withPort(Number(port))) }
}

/** Return the address in a text such as `Kim <kim@example.com>`. */
export function getAddress(text = ''): string {
  return /[^\s<]+@[^\s>]+/.exec(text)?.[0] ?? ''
}

/** Return the sender to use if none is entered. Most providers accept only the address of the account. */
export function getDefaultSender({ user, recipients }: Pick<Mail, 'user' | 'recipients'>): string {
  const domain = getAddress(recipients[0]).split('@')[1]
  return getAddress(user) || (domain ? `hasys@${domain}` : '')
}
