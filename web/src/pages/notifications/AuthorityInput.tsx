import { Textarea } from '@mantine/core'
import { useI18n } from '../../i18n/format'

/** Render the collapsed input for the certificate of a private CA. */
export function AuthorityInput({ value, onChange }: { value: string; onChange: (pem: string) => void }) {
  const { t } = useI18n()
  return (
    <details>
      <summary className="small">{t('notifications.ca')}</summary>
      <Textarea
        aria-label={t('notifications.ca')}
        description={t('notifications.caHint')}
        placeholder="-----BEGIN CERTIFICATE-----"
        value={value}
        onChange={(event) => onChange(event.currentTarget.value)}
        autosize
        maxRows={6}
      />
    </details>
  )
}
