import { create } from '@bufbuild/protobuf'
import { Anchor, NumberInput, PasswordInput, Select, SimpleGrid, TagsInput, TextInput } from '@mantine/core'
import { type Contact, type Secret, SecretSchema } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'

interface ChannelFieldsProps {
  channel: Contact['way']
  onChange: (channel: Contact['way']) => void
}

/** Render the fields that are specific to a notification channel. */
export function ChannelFields({ channel, onChange }: ChannelFieldsProps) {
  const { t } = useI18n()
  const update = (changes: object) =>
    onChange({ ...channel, value: { ...channel.value, ...changes } } as Contact['way'])
  const renderServerFields = (port: string) => {
    if (channel.case !== 'mail' && channel.case !== 'syslog' && channel.case !== 'trap') return null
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
    case 'mail': {
      const { security } = channel.value
      const ports: Record<string, string> = { starttls: '587', tls: '465', none: '25' }
      return (
        <>
          <TagsInput
            label={t('notifications.recipients')}
            description={t('notifications.recipientsHint')}
            value={channel.value.recipients}
            onChange={(recipients) => update({ recipients })}
            acceptValueOnBlur
            splitChars={[',', ';']}
          />
          <SimpleGrid cols={{ base: 1, xs: 2 }}>
            {renderServerFields(ports[security] ?? '')}
            <Select
              label={t('notifications.security')}
              data={[
                { value: 'starttls', label: 'STARTTLS' },
                { value: 'tls', label: 'TLS' },
                { value: 'none', label: t('notifications.none') },
              ]}
              value={security}
              onChange={(value) => value && update({ security: value })}
              allowDeselect={false}
            />
            <TextInput
              label={t('notifications.sender')}
              placeholder="hasys <hasys@example.com>"
              value={channel.value.sender}
              onChange={(event) => update({ sender: event.currentTarget.value })}
              required
            />
            <TextInput
              label={t('notifications.user')}
              description={t('notifications.userHint')}
              value={channel.value.user}
              onChange={(event) => update({ user: event.currentTarget.value })}
              autoComplete="off"
            />
            <SecretInput
              label={t('notifications.password')}
              secret={channel.value.password}
              onChange={(password) => update({ password })}
            />
          </SimpleGrid>
        </>
      )
    }
    case 'service':
      return (
        <SecretInput
          label={t('notifications.serviceUrl')}
          hint={
            <>
              {t('notifications.serviceHint')}{' '}
              <Anchor size="xs" href="https://appriseit.com/services/" target="_blank" rel="noreferrer">
                appriseit.com/services
              </Anchor>
            </>
          }
          secret={channel.value.url}
          onChange={(url) => update({ url })}
          required
        />
      )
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

interface SecretInputProps {
  label: string
  secret: Secret | undefined
  onChange: (secret: Secret) => void
  hint?: React.ReactNode
  placeholder?: string
  required?: boolean
}

/**
 * Render the input for a secret. The manager never returns secrets, and an empty field keeps the stored
 * value.
 */
function SecretInput({ label, secret, onChange, hint, placeholder, required }: SecretInputProps) {
  const { t } = useI18n()
  const isStored = secret?.known ?? false
  return (
    <PasswordInput
      label={label}
      description={hint}
      placeholder={isStored ? t('notifications.stored') : placeholder}
      value={secret?.value ?? ''}
      onChange={(event) =>
        onChange(create(SecretSchema, { known: isStored, value: event.currentTarget.value }))
      }
      required={required && !isStored}
      autoComplete="new-password"
    />
  )
}
