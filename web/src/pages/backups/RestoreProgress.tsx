import { Alert, Progress } from '@mantine/core'
import { Panel } from '../../components/Panel'
import { TaskButton } from '../../components/recovery/TaskButton'
import { useI18n } from '../../i18n/format'
import { isRestoring } from '../../state/backups'
import { Failure } from '../servers/parts'
import { type GroupProps, getTaskTarget } from './group'

/** Show the running or the last restore of a whole group, whoever started it, and offer to cancel or undo it. */
export function RestoreProgress({ allowed, ...group }: GroupProps & { allowed: boolean }) {
  const { t, fullTime } = useI18n()
  const { name, restore } = group.view
  if (!restore?.phase) return null
  const command = ['data', 'restore', name]
  const isRunning = isRestoring(group.view)
  const buttons = (
    <div className="row wrap">
      {['Fetching', 'Prepared', 'Failed'].includes(restore.phase) && !restore.unfinished && (
        <TaskButton
          {...getTaskTarget(group)}
          label={t('repair.cancelRestore')}
          title={t('data.cancelTitle', { group: name })}
          command={[...command, '--cancel']}
        >
          <p>{t('data.cancelDescription')}</p>
        </TaskButton>
      )}
      {restore.undoTime && !isRunning && (
        <TaskButton
          {...getTaskTarget(group)}
          label={t('data.undo')}
          title={t('data.undoTitle', { group: name })}
          check={{ label: t('data.plan'), command: [...command, '--undo', '--dry-run'] }}
          command={[...command, '--undo', '--yes']}
          confirmationText={name}
        >
          <p>{t('data.undoDescription', { time: fullTime(restore.undoTime) })}</p>
          <Alert color="red">{t('data.restoreDanger', { group: name })}</Alert>
        </TaskButton>
      )}
    </div>
  )
  return (
    <Panel title={t(isRunning ? 'data.state_restoring' : 'data.lastRestore')} aside={allowed && buttons}>
      <div className="stack">
        <p aria-live="polite">
          {t(`data.phase_${restore.phase}`, {
            defaultValue: restore.phase,
            node: restore.node,
            time: fullTime(restore.time),
            updated: fullTime(restore.updated),
          })}
        </p>
        {isRunning && <Progress value={restore.percent} aria-label={t('data.state_restoring')} />}
        <Failure text={restore.problem} />
      </div>
    </Panel>
  )
}
