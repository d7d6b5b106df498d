import { TextInput, type TextInputProps } from '@mantine/core'
import { useI18n } from '../i18n/format'

type CodeInputProps = Omit<TextInputProps, 'onChange'> & { onChange: (code: string) => void }

/** Render the input for a code of an authenticator app. It also accepts letters, for recovery codes. */
export function CodeInput({ onChange, ...props }: CodeInputProps) {
  const { t } = useI18n()
  return (
    <TextInput
      label={t('secondFactor.code')}
      description={t('secondFactor.codeHint')}
      onChange={(event) => onChange(event.currentTarget.value)}
      autoComplete="one-time-code"
      autoCapitalize="none"
      spellCheck={false}
      {...props}
    />
  )
}
