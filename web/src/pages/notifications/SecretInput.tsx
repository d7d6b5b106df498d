import { create } from '@bufbuild/protobuf'
import { PasswordInput } from '@mantine/core'
import { type Secret, SecretSchema } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'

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
export function SecretInput({ label, secret, onChange, hint, placeholder, required }: SecretInputProps) {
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
