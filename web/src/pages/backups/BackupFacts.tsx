import { Button } from '@mantine/core'
import { Panel, PropertyList } from '../../components/Panel'
import { TaskButton } from '../../components/recovery/TaskButton'
import { useI18n } from '../../i18n/format'
import { getBackups } from '../../state/backups'
import { formatSeconds } from './DurationSelect'
import { type GroupProps, getTaskTarget } from './group'

/** Show the state and the settings of a group's backups. Without `onChange`, the user can only look. */
export function BackupFacts({ onChange, ...group }: GroupProps & { onChange?: () => void }) {
  const { t, fullTime, language } = useI18n()
  const { name, backup } = group.view
  if (!backup?.spec) return null
  const { spec, status } = backup
  const every = Number(spec.every?.seconds ?? 0)
  const buttons = (
    <div className="row">
      <Button size="xs" variant="default" onClick={onChange}>
        {t('data.change')}
      </Button>
      <TaskButton
        {...getTaskTarget(group)}
        label={t('data.turnOff')}
        title={t('data.turnOffTitle', { group: name })}
        command={['data', 'backup', name, '--disable', '--yes']}
        confirmationText={name}
      >
        <p>{t('data.turnOffDescription', { repository: spec.repository })}</p>
      </TaskButton>
    </div>
  )
  return (
    <div className="tiles">
      <Panel title={t('data.state')}>
        <PropertyList
          items={[
            [t('data.last'), fullTime(getBackups(group.view).at(-1)?.time) || t('data.none')],
            [t('data.next'), status?.running ? t('data.state_running') : fullTime(status?.nextDue)],
            [t('tasks.node'), status?.node],
            [t('data.checked'), fullTime(status?.checked)],
          ]}
        />
      </Panel>
      <Panel title={t('data.settings')} aside={onChange && buttons}>
        <PropertyList
          items={[
            [t('data.repository'), spec.repository],
            [t('data.every'), every ? formatSeconds(every, language) : t('data.state_manual')],
            [
              t('data.keep'),
              spec.appendOnly ? t('data.keptForever') : formatSeconds(Number(spec.keep?.seconds), language),
            ],
          ]}
        />
      </Panel>
    </div>
  )
}
