import { Button } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { useMemo, useState } from 'react'
import { Link } from 'wouter'
import { BackupHealth } from '../../components/BackupSummary'
import { Health } from '../../components/Health'
import { KeptSandbox } from '../../components/KeptSandbox'
import { NotFound } from '../../components/NotFound'
import { PageHeader } from '../../components/PageHeader'
import { Panel } from '../../components/Panel'
import { reportFailure } from '../../components/recovery/reportFailure'
import UnfinishedCommands from '../../components/UnfinishedCommands'
import { useI18n } from '../../i18n/format'
import { canBackUp, findMassChange, getBackups, getLatest, isSetUp } from '../../state/backups'
import { useDismissals } from '../../state/dismissals'
import { displayName } from '../../state/displayName'
import { useSnapshot } from '../../state/liveStore'
import { usePermissions } from '../../state/permissions'
import { isUnreachable } from '../../state/snapshot'
import { readTaskOutput, useTasks } from '../../state/tasks'
import { groupPath, useUrlParam } from '../../state/url'
import { Failure } from '../servers/parts'
import { BackupFacts } from './BackupFacts'
import { BackupProblems } from './BackupProblems'
import classes from './Backups.module.css'
import { type BackupAction, BackupTable } from './BackupTable'
import { DatabaseBackups } from './DatabaseBackups'
import { type GroupProps, getTaskTarget } from './group'
import { mergeBackups, parseBackups } from './listings'
import { RestoreDialog } from './RestoreDialog'
import { RestoreProgress } from './RestoreProgress'
import { SettingsDialog } from './SettingsDialog'
import { TestDialog } from './TestDialog'

/** Show, take, test and restore the backups of all data of one group. */
export default function GroupBackups({ cluster: id, group }: { cluster: string; group: string }) {
  const snapshot = useSnapshot()
  const cluster = snapshot.clusters.get(id)
  const view = cluster?.groups.get(group)?.view
  if (!snapshot.time) return null
  if (!cluster || !view) return <NotFound name={group} />
  return <Content key={`${id}/${group}`} cluster={cluster} view={view} />
}

function Content(group: GroupProps) {
  const { cluster, view } = group
  const { t } = useI18n()
  const unreachable = isUnreachable(cluster)
  const { operate } = usePermissions(cluster.id, view.name)
  const allowed = operate && !unreachable
  const [open, setOpen] = useUrlParam('open')
  const [action, setAction] = useState<BackupAction>()
  const onAction = allowed ? setAction : undefined
  const openSettings = allowed ? () => setOpen('settings') : undefined
  const { backups, listing } = useBackupList(group)
  const count = view.backup?.status?.backupCount ?? 0
  const Dialog = action?.name === 'test' ? TestDialog : RestoreDialog
  return (
    <div className={`stack ${unreachable ? 'stale' : ''}`}>
      <PageHeader
        cluster={cluster}
        title={t('data.title', { group: displayName(view.name, view.labels) })}
        state={
          unreachable ? <Health condition="silent" /> : <BackupHealth cluster={cluster.id} view={view} />
        }
        actions={
          <div className="row wrap">
            <Button component={Link} href={groupPath(cluster.id, view.name)} variant="subtle">
              {t('new.viewGroup')}
            </Button>
            {onAction && <Actions {...group} onAction={onAction} />}
          </div>
        }
      />
      <UnfinishedCommands cluster={cluster} group={view.name} />
      <BackupProblems {...group} onAction={onAction} />
      <RestoreProgress {...group} allowed={allowed} />
      <KeptSandbox {...group} />
      <BackupFacts {...group} onChange={openSettings} />
      {view.backup ? (
        <>
          <div className="row wrap">
            <h2 className={classes.heading}>{t('data.list')}</h2>
            {count > backups.length && (
              <>
                <span className="quiet small">{t('data.shown', { shown: backups.length, all: count })}</span>
                {allowed && (
                  <Button
                    size="xs"
                    variant="default"
                    loading={listing.isPending}
                    onClick={() => listing.mutate(view.backup?.spec?.repository)}
                  >
                    {t('data.showAll')}
                  </Button>
                )}
              </>
            )}
          </div>
          <Failure text={listing.error?.message} />
          <BackupTable
            canRestore={view.backup.directories.length > 0}
            backups={backups}
            onAction={onAction}
          />
        </>
      ) : (
        <Panel title={t('data.settings')}>
          <p>{t(isSetUp(view) ? 'data.onlyDatabase' : canBackUp(view) ? 'data.why' : 'data.unsupported')}</p>
          {openSettings && canBackUp(view) && (
            <Button mt="sm" onClick={openSettings}>
              {t('data.setUp')}
            </Button>
          )}
        </Panel>
      )}
      {view.resources.map((resource) => (
        <DatabaseBackups key={resource.name} {...group} resource={resource} allowed={allowed} />
      ))}
      {open === 'settings' && operate && <SettingsDialog {...group} onClose={() => setOpen('')} />}
      {action && (
        <Dialog
          {...group}
          backups={backups}
          initial={{ backup: action.backup }}
          onClose={() => setAction(undefined)}
        />
      )}
    </div>
  )
}

function Actions({ onAction, ...group }: GroupProps & { onAction: (action: BackupAction) => void }) {
  const { cluster, view } = group
  const { t } = useI18n()
  const tasks = useTasks(cluster.id)
  const [dismissed] = useDismissals()
  const change = findMassChange(view, dismissed[`${cluster.id}/${view.name}`])
  const backup = (change ? change.before : getLatest(getBackups(view)))?.id
  const backUp = useMutation({
    mutationFn: () =>
      tasks.run({
        node: getTaskTarget(group).node,
        title: t('data.backUpTitle', { group: view.name }),
        arguments: ['data', 'backup', view.name],
      }),
    onError: reportFailure,
  })
  return (
    <>
      {canBackUp(view) && (
        <Button variant="default" onClick={() => onAction({ name: 'test', backup })}>
          {t('data.testOrCopy')}
        </Button>
      )}
      {view.backup && (
        <>
          {view.backup.directories.length > 0 && (
            <Button variant="default" onClick={() => onAction({ name: 'restore', backup })}>
              {t('data.restore')}
            </Button>
          )}
          <Button loading={backUp.isPending} onClick={() => backUp.mutate()}>
            {t('repair.backup')}
          </Button>
        </>
      )}
    </>
  )
}

/** Return the recent backups, which the status has, and a mutation that adds the others from the repository. */
function useBackupList(group: GroupProps) {
  const { t } = useI18n()
  const { view } = group
  const tasks = useTasks(group.cluster.id)
  const listing = useMutation({
    mutationFn: async (_repository: string | undefined) => {
      const task = await tasks.query({
        node: getTaskTarget(group).node,
        title: t('data.listBackups'),
        arguments: ['data', 'backups', view.name, '--output=json'],
      })
      return task.state === 'Succeeded'
        ? parseBackups(await readTaskOutput(group.cluster.id, task)).get(view.name)
        : undefined
    },
  })
  const listed = listing.variables === view.backup?.spec?.repository ? listing.data : undefined
  return { backups: useMemo(() => mergeBackups(listed ?? [], getBackups(view)), [listed, view]), listing }
}
