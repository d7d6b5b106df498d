import { create } from '@bufbuild/protobuf'
import { Anchor, PasswordInput, Select, TextInput } from '@mantine/core'
import { useState } from 'react'
import { type Secret, SecretSchema, type Service } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { buildServiceUrl, SERVICE_FORMS, type ServiceKind } from './serviceUrls'

const SECRET_FIELDS = ['authToken', 'botToken', 'chatUrl', 'clientSecret', 'serviceUrl']
const PLACEHOLDERS: Record<string, string> = {
  accountSid: 'AC…',
  fromPhone: '+1 555 010 0000',
  toPhones: '+82 10 1234 5678, +82 10 2345 6789',
  chatUrl: 'https://hooks.slack.com/services/…',
  chatId: '-1001234567890',
}

/** Render the fields of an SMS or chat service. The stored URL is secret, so it can only be replaced whole. */
export function ServiceFields({ service, onChange }: { service: Service; onChange: (url: Secret) => void }) {
  const { t, language } = useI18n()
  const isStored = service.url?.known ?? false
  const [kind, setKind] = useState<ServiceKind | 'stored'>(isStored ? 'stored' : 'twilio')
  const [values, setValues] = useState<Record<string, string>>({})
  const update = (newKind: typeof kind, newValues: typeof values) => {
    setKind(newKind)
    setValues(newValues)
    const value = newKind === 'stored' ? '' : buildServiceUrl(newKind, newValues, language)
    onChange(create(SecretSchema, { known: isStored, value }))
  }
  return (
    <>
      <Select
        label={t('notifications.provider')}
        data={[
          ...(isStored
            ? [{ value: 'stored', label: t('notifications.unchanged', { name: service.name }) }]
            : []),
          ...Object.keys(SERVICE_FORMS).map((value) => ({
            value,
            label: t(`notifications.provider_${value}`),
          })),
        ]}
        value={kind}
        onChange={(value) => value && update(value as typeof kind, values)}
        allowDeselect={false}
      />
      {kind !== 'stored' &&
        SERVICE_FORMS[kind].fields.map((field) => {
          const Input = SECRET_FIELDS.includes(field) ? PasswordInput : TextInput
          return (
            <Input
              key={field}
              label={t(`notifications.${field}`)}
              placeholder={PLACEHOLDERS[field]}
              value={values[field] ?? ''}
              onChange={(event) => update(kind, { ...values, [field]: event.currentTarget.value })}
              autoComplete="new-password"
              required
            />
          )
        })}
      {kind === 'other' && (
        <p className="quiet small">
          {t('notifications.serviceHint')}{' '}
          <Anchor size="xs" href="https://appriseit.com/services/" target="_blank" rel="noreferrer">
            appriseit.com/services
          </Anchor>
        </p>
      )}
    </>
  )
}
