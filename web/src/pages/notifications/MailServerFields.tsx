import { NumberInput, Select, SimpleGrid, TextInput } from '@mantine/core'
import type { Mail } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { DEFAULT_PORTS, getDefaultSender, splitServer, withPort } from './mailSettings'
import { SecretInput } from './SecretInput'

/** Render the settings of an SMTP server. */
export function MailServerFields({ mail, update }: { mail: Mail; update: (changes: Partial<Mail>) => void }) {
  const { t } = useI18n()
  const setSecurity = (security: string) =>
    update(security === 'none' ? { security, user: '', password: undefined } : { security })
  return (
    <SimpleGrid cols={{ base: 1, xs: 2 }}>
      <TextInput
        label={t('notifications.smtpServer')}
        placeholder="smtp.example.com"
        value={mail.server}
        onChange={(event) => update({ server: event.currentTarget.value.trim() })}
        onBlur={() => /[:/]/.test(mail.server) && update(splitServer(mail.server))}
        required
      />
      <NumberInput
        label={t('notifications.port')}
        placeholder={DEFAULT_PORTS[mail.security]}
        value={mail.port || ''}
        onChange={(value) => update(withPort(Number(value) || 0))}
        min={1}
        max={65535}
        allowDecimal={false}
        hideControls
      />
      <Select
        label={t('notifications.security')}
        data={Object.keys(DEFAULT_PORTS).map((value) => ({
          value,
          label: t(`notifications.security_${value}`),
        }))}
        value={mail.security}
        onChange={(value) => value && setSecurity(value)}
        allowDeselect={false}
      />
      <TextInput
        label={t('notifications.sender')}
        placeholder={getDefaultSender(mail) || 'hasys@example.com'}
        value={mail.sender}
        onChange={(event) => update({ sender: event.currentTarget.value })}
      />
      {mail.security !== 'none' && (
        <>
          <TextInput
            label={t('notifications.user')}
            placeholder={t('notifications.userHint')}
            value={mail.user}
            onChange={(event) => update({ user: event.currentTarget.value })}
            autoComplete="off"
          />
          <SecretInput
            label={t('notifications.password')}
            secret={mail.password}
            onChange={(password) => update({ password })}
          />
        </>
      )}
    </SimpleGrid>
  )
}
