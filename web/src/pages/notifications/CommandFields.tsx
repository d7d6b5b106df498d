import { Select } from '@mantine/core'
import { useQuery } from '@tanstack/react-query'
import { rpc } from '../../api/client'
import { type AlertCommand, Notifications } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { RecipientsInput } from './RecipientsInput'
import { SecretInput } from './SecretInput'
import { SETTINGS_KEY } from './useSave'

interface CommandFieldsProps {
  command: AlertCommand
  update: (changes: Partial<AlertCommand>) => void
}

/** Render the choice among the programs that root has installed. */
export function CommandFields({ command, update }: CommandFieldsProps) {
  const { t } = useI18n()
  const { data } = useQuery({ queryKey: SETTINGS_KEY, queryFn: () => rpc(Notifications.method.get, {}) })
  const programs = [...new Set([...(data?.programs ?? []), command.program])].filter(Boolean)
  return (
    <>
      <Select
        label={t('gateway.program')}
        description={t('gateway.programHint')}
        placeholder={programs.length ? '' : t('gateway.noPrograms')}
        data={programs}
        value={command.program || null}
        onChange={(program) => program && update({ program })}
        required
      />
      <RecipientsInput value={command.recipients} onChange={(recipients) => update({ recipients })} />
      <SecretInput
        label={t('gateway.secret')}
        hint={t('gateway.programSecret')}
        secret={command.secret}
        onChange={(secret) => update({ secret })}
      />
    </>
  )
}
