import { Radio, TextInput } from '@mantine/core'
import { useI18n } from '../../i18n/format'

export interface ProofChoice {
  method: string
  url: string
}

/** Leaves both the method and the request to `hasys protect`. */
export const NO_PROOF_CHOICE: ProofChoice = { method: 'default', url: '' }

export const toProofOptions = ({ method, url }: ProofChoice): string[] => [
  ...(method === 'default' ? [] : [`--proof=${method}`]),
  ...(url && method !== 'none' ? [`--url=${url}`] : []),
]

/** Let the user choose how `hasys protect` proves that a Standby can serve. */
export function ProofFields({
  choice,
  onChange,
}: {
  choice: ProofChoice
  onChange: (next: ProofChoice) => void
}) {
  const { t } = useI18n()
  return (
    <>
      <Radio.Group
        label={t('proposal.topic_proof')}
        value={choice.method}
        onChange={(method) => onChange({ ...choice, method })}
      >
        {['default', 'switchover', 'none'].map((method) => (
          <Radio key={method} mt={6} value={method} label={t(`protect.proof_${method}`)} />
        ))}
      </Radio.Group>
      <TextInput
        label={t('protect.url')}
        description={t('protect.urlHint')}
        placeholder="https://shop.example.com/login"
        value={choice.url}
        disabled={choice.method === 'none'}
        onChange={(event) => onChange({ ...choice, url: event.currentTarget.value.trim() })}
        autoComplete="off"
      />
    </>
  )
}
