// The notification channels that the forms support.
import { create } from '@bufbuild/protobuf'
import {
  AlertCommandSchema,
  type Contact,
  HeartbeatSchema,
  HttpTemplateSchema,
  MailSchema,
  ServiceSchema,
  SyslogSchema,
  TrapSchema,
  WebhookSchema,
} from '../../generated/hasys/manager/v1/manager_pb'

export const CHANNELS = [
  'mail',
  'service',
  'http',
  'command',
  'webhook',
  'syslog',
  'trap',
  'heartbeat',
] as const
export type Channel = (typeof CHANNELS)[number]

export const EMPTY_REQUEST = {
  method: 'POST',
  format: 'json',
  charset: 'utf-8',
  headers: '',
  authentication: '',
}

export function createChannel(channel: Channel, hasMailServer: boolean): Contact['way'] {
  switch (channel) {
    case 'mail':
      return {
        case: channel,
        value: create(MailSchema, { security: 'starttls', password: {}, shared: hasMailServer }),
      }
    case 'service':
      return { case: channel, value: create(ServiceSchema, { url: {} }) }
    case 'http':
      return { case: channel, value: create(HttpTemplateSchema, { ...EMPTY_REQUEST, secret: {} }) }
    case 'command':
      return { case: channel, value: create(AlertCommandSchema, { secret: {} }) }
    case 'webhook':
      return { case: channel, value: create(WebhookSchema, { url: {}, key: {} }) }
    case 'syslog':
      return { case: channel, value: create(SyslogSchema, { protocol: 'udp' }) }
    case 'trap':
      return { case: channel, value: create(TrapSchema, { community: {} }) }
    case 'heartbeat':
      return { case: channel, value: create(HeartbeatSchema, { url: {}, minutes: 1 }) }
  }
}

/** Return the destination of a contact's notifications, without any secret part. */
export function getDestination({ way: channel }: Contact): string {
  switch (channel.case) {
    case 'mail':
      return channel.value.recipients.join(', ')
    case 'service':
      return channel.value.name
    case 'http':
      return channel.value.recipients.join(', ') || (channel.value.url.split(/[/?]/)[2] ?? '')
    case 'command':
      return [channel.value.program, ...channel.value.recipients].join(', ')
    case 'webhook':
    case 'heartbeat':
      return channel.value.host
    case 'syslog':
    case 'trap':
      return channel.value.server
    default:
      return ''
  }
}
