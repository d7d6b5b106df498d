import { TagsInput } from '@mantine/core'
import { useI18n } from '../../i18n/format'

export function RecipientsInput({
  value,
  onChange,
}: {
  value: string[]
  onChange: (value: string[]) => void
}) {
  const { t } = useI18n()
  return (
    <TagsInput
      label={t('gateway.recipients')}
      description={t('gateway.recipientsHint')}
      placeholder={value.length ? '' : '01012345678'}
      value={value}
      onChange={onChange}
      acceptValueOnBlur
      splitChars={[',', ';']}
    />
  )
}
