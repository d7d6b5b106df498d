import { Checkbox, NumberInput, Select, SimpleGrid, TagsInput, TextInput } from '@mantine/core'
import type { Contact, MailServer } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { CommandFields } from './CommandFields'
import { HttpFields } from './HttpFields'
import { MailServerFields } from './MailServerFields'
import { SecretInput } from './SecretInput'
import { ServiceFields } from './ServiceFields'

interface ChannelFieldsProps {
  channel: Contact['way']
  mailServer: MailServer | undefined
  isNew: boolean
  onChange: (channel: Contact['way']) => void
}

/** Render the fields that are specific to a notification channel. */
export function ChannelFields({ channel, mailServer, isNew, onChange }: ChannelFieldsProps) {
  const { t } = useI18n()
  const update = (changes: object) =>
    onChange({ ...channel, value: { ...channel.value, ...changes } } as Contact['way'])
  const renderServerFields = (port: string) => {
    if (channel.case !== 'syslog' && channel.case !== 'trap') return null
    return (
      <>
        <TextInput
          label={t('notifications.server')}
          value={channel.value.server}
          onChange={(event) => update({ server: event.currentTarget.value.trim() })}
          required
        />
        <NumberInput
          label={t('notifications.port')}
          placeholder={port}
          value={channel.value.port || ''}
          onChange={(value) => update({ port: Number(value) || 0 })}
          min={1}
          max={65535}
          allowDecimal={false}
        />
      </>
    )
  }
  switch (channel.case) {
    case 'mail':
      return (
        <>
          <TagsInput
            label={t('notifications.recipients')}
            description={t('notifications.recipientsHint')}
            placeholder={channel.value.recipients.length ? '' : 'kim@example.com'}
            value={channel.value.recipients}
            onChange={(recipients) => update({ recipients })}
            acceptValueOnBlur
            splitChars={[',', ';']}
            withAsterisk
            data-autofocus
          />
          {mailServer ? (
            <Checkbox
              label={t('notifications.useMailServer', { server: mailServer.mail?.server })}
              checked={channel.value.shared}
              onChange={(event) => update({ shared: event.currentTarget.checked })}
            />
          ) : (
            isNew && <p className="quiet small">{t('notifications.firstMailServer')}</p>
          )}
          {!channel.value.shared && <MailServerFields mail={channel.value} update={update} />}
        </>
      )
    case 'service':
      return <ServiceFields service={channel.value} onChange={(url) => update({ url })} />
    case 'http':
      return <HttpFields template={channel.value} update={update} />
    case 'command':
      return <CommandFields command={channel.value} update={update} />
    case 'webhook':
      return (
        <>
          <SecretInput label="URL" secret={channel.value.url} onChange={(url) => update({ url })} required />
          <SecretInput
            label={t('notifications.key')}
            hint={t('notifications.keyHint')}
            secret={channel.value.key}
            onChange={(key) => update({ key })}
          />
        </>
      )
    case 'syslog':
      return (
        <SimpleGrid cols={{ base: 1, xs: 3 }}>
          {renderServerFields(channel.value.protocol === 'tls' ? '6514' : '514')}
          <Select
            label={t('notifications.protocol')}
            data={[
              { value: 'udp', label: 'UDP' },
              { value: 'tcp', label: 'TCP' },
              { value: 'tls', label: 'TLS' },
            ]}
            value={channel.value.protocol}
            onChange={(protocol) => protocol && update({ protocol })}
            allowDeselect={false}
          />
        </SimpleGrid>
      )
    case 'trap':
      return (
        <SimpleGrid cols={{ base: 1, xs: 3 }}>
          {renderServerFields('162')}
          <SecretInput
            label={t('notifications.community')}
            secret={channel.value.community}
            onChange={(community) => update({ community })}
            placeholder="public"
          />
        </SimpleGrid>
      )
    case 'heartbeat':
      return (
        <>
          <SecretInput
            label="URL"
            hint={t('notifications.heartbeatHint')}
            secret={channel.value.url}
            onChange={(url) => update({ url })}
            required
          />
          <NumberInput
            label={t('notifications.minutes')}
            value={channel.value.minutes || 1}
            onChange={(value) => update({ minutes: Number(value) || 1 })}
            min={1}
            max={1440}
          />
        </>
      )
    default:
      return null
  }
}
