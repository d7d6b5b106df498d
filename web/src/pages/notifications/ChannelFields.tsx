import { create } from '@bufbuild/protobuf'
import { Anchor, NumberInput, PasswordInput, Select, SimpleGrid, TagsInput, TextInput } from '@mantine/core'
import { type Contact, type Secret, SecretSchema } from '../../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../../i18n/format'

interface Fields {
  way: Contact['way']
  set: (way: Contact['way']) => void
}

/** What only this way needs. */
export function WayFields({ way, set }: Fields) {
  const { t } = useWords()
  const change = (changes: object) => set({ ...way, value: { ...way.value, ...changes } } as Contact['way'])
  const server = (port: string) => {
    if (way.case !== 'mail' && way.case !== 'syslog' && way.case !== 'trap') return null
    return (
      <>
        <TextInput
          label={t('notifications.server')}
          value={way.value.server}
          onChange={(event) => change({ server: event.currentTarget.value.trim() })}
          required
        />
        <NumberInput
          label={t('notifications.port')}
          placeholder={port}
          value={way.value.port || ''}
          onChange={(value) => change({ port: Number(value) || 0 })}
          min={1}
          max={65535}
          allowDecimal={false}
        />
      </>
    )
  }
  switch (way.case) {
    case 'mail': {
      const { security } = way.value
      const ports: Record<string, string> = { starttls: '587', tls: '465', none: '25' }
      return (
        <>
          <TagsInput
            label={t('notifications.recipients')}
            description={t('notifications.recipientsHint')}
            value={way.value.recipients}
            onChange={(recipients) => change({ recipients })}
            acceptValueOnBlur
            splitChars={[',', ';']}
          />
          <SimpleGrid cols={{ base: 1, xs: 2 }}>
            {server(ports[security] ?? '')}
            <Select
              label={t('notifications.security')}
              data={[
                { value: 'starttls', label: 'STARTTLS' },
                { value: 'tls', label: 'TLS' },
                { value: 'none', label: t('notifications.none') },
              ]}
              value={security}
              onChange={(value) => value && change({ security: value })}
              allowDeselect={false}
            />
            <TextInput
              label={t('notifications.sender')}
              placeholder="hasys <hasys@example.com>"
              value={way.value.sender}
              onChange={(event) => change({ sender: event.currentTarget.value })}
              required
            />
            <TextInput
              label={t('notifications.user')}
              description={t('notifications.userHint')}
              value={way.value.user}
              onChange={(event) => change({ user: event.currentTarget.value })}
              autoComplete="off"
            />
            <SecretInput
              label={t('notifications.password')}
              secret={way.value.password}
              set={(password) => change({ password })}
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
          secret={way.value.url}
          set={(url) => change({ url })}
          required
        />
      )
    case 'webhook':
      return (
        <>
          <SecretInput label="URL" secret={way.value.url} set={(url) => change({ url })} required />
          <SecretInput
            label={t('notifications.key')}
            hint={t('notifications.keyHint')}
            secret={way.value.key}
            set={(key) => change({ key })}
          />
        </>
      )
    case 'syslog':
      return (
        <SimpleGrid cols={{ base: 1, xs: 3 }}>
          {server(way.value.protocol === 'tls' ? '6514' : '514')}
          <Select
            label={t('notifications.protocol')}
            data={[
              { value: 'udp', label: 'UDP' },
              { value: 'tcp', label: 'TCP' },
              { value: 'tls', label: 'TLS' },
            ]}
            value={way.value.protocol}
            onChange={(protocol) => protocol && change({ protocol })}
            allowDeselect={false}
          />
        </SimpleGrid>
      )
    case 'trap':
      return (
        <SimpleGrid cols={{ base: 1, xs: 3 }}>
          {server('162')}
          <SecretInput
            label={t('notifications.community')}
            secret={way.value.community}
            set={(community) => change({ community })}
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
            secret={way.value.url}
            set={(url) => change({ url })}
            required
          />
          <NumberInput
            label={t('notifications.minutes')}
            value={way.value.minutes || 1}
            onChange={(value) => change({ minutes: Number(value) || 1 })}
            min={1}
            max={1440}
          />
        </>
      )
    default:
      return null
  }
}

interface SecretProps {
  label: string
  secret: Secret | undefined
  set: (secret: Secret) => void
  hint?: React.ReactNode
  placeholder?: string
  required?: boolean
}

/** The manager never sends a secret back: an empty field keeps the one that it has. */
function SecretInput({ label, secret, set, hint, placeholder, required }: SecretProps) {
  const { t } = useWords()
  const known = secret?.known ?? false
  return (
    <PasswordInput
      label={label}
      description={hint}
      placeholder={known ? t('notifications.stored') : placeholder}
      value={secret?.value ?? ''}
      onChange={(event) => set(create(SecretSchema, { known, value: event.currentTarget.value }))}
      required={required && !known}
      autoComplete="new-password"
    />
  )
}
