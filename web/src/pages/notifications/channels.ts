// The ways to a contact, as the forms know them.
import { create } from '@bufbuild/protobuf'
import {
  type Contact,
  HeartbeatSchema,
  MailSchema,
  ServiceSchema,
  SyslogSchema,
  TrapSchema,
  WebhookSchema,
} from '../../generated/hasys/manager/v1/manager_pb'

export const WAYS = ['mail', 'service', 'webhook', 'syslog', 'trap', 'heartbeat'] as const
export type Way = (typeof WAYS)[number]

export function emptyWay(way: Way): Contact['way'] {
  switch (way) {
    case 'mail':
      return { case: way, value: create(MailSchema, { security: 'starttls', password: {} }) }
    case 'service':
      return { case: way, value: create(ServiceSchema, { url: {} }) }
    case 'webhook':
      return { case: way, value: create(WebhookSchema, { url: {}, key: {} }) }
    case 'syslog':
      return { case: way, value: create(SyslogSchema, { protocol: 'udp' }) }
    case 'trap':
      return { case: way, value: create(TrapSchema, { community: {} }) }
    case 'heartbeat':
      return { case: way, value: create(HeartbeatSchema, { url: {}, minutes: 1 }) }
  }
}

/** Where its messages go, as far as that is no secret. */
export function place({ way }: Contact): string {
  switch (way.case) {
    case 'mail':
      return way.value.recipients.join(', ')
    case 'service':
      return way.value.name
    case 'webhook':
    case 'heartbeat':
      return way.value.host
    case 'syslog':
    case 'trap':
      return way.value.server
    default:
      return ''
  }
}
