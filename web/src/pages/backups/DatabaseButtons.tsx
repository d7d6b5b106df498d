import { Alert, Checkbox, Radio, TextInput } from '@mantine/core'
import { useState } from 'react'
import classes from '../../components/recovery/Recovery.module.css'
import type { ResourceProps } from '../../components/recovery/RepairButtons'
import { TaskButton } from '../../components/recovery/TaskButton'
import { useI18n } from '../../i18n/format'
import { chooseCommandNode } from '../../state/recovery'
import { parseLocalTime, useTimeZone } from '../../state/timeZone'

/** Render the buttons that back up and restore a PostgreSQL database, if it has a backup repository. */
export function DatabaseButtons(props: ResourceProps) {
  const replicas = props.resource.database?.replicas ?? []
  const restore = replicas.find((replica) => replica.details?.restore)
  if (!restore && !replicas.some((replica) => replica.details?.backup)) return null
  return (
    <>
      {replicas.some((replica) => replica.state === 'Primary') && <BackupButton {...props} />}
      <RestoreButton {...props} />
      {restore && <CancelRestoreButton {...props} />}
    </>
  )
}

const toDatabaseName = ({ view, resource }: ResourceProps) => `${view.name}/${resource.name}`

function BackupButton(props: ResourceProps) {
  const { t } = useI18n()
  const [isFull, setFull] = useState(false)
  return (
    <TaskButton
      cluster={props.cluster.id}
      label={t('repair.backup')}
      title={t('repair.backupTitle', { name: props.resource.name })}
      node={chooseCommandNode(props.cluster, props.view.active)}
      command={['postgresql', 'backup', 'run', toDatabaseName(props), '--type', isFull ? 'full' : 'diff']}
    >
      <p>{t('repair.backupDescription')}</p>
      <Checkbox
        label={t('repair.full')}
        description={t('repair.fullHint')}
        checked={isFull}
        onChange={(event) => setFull(event.currentTarget.checked)}
      />
    </TaskButton>
  )
}

const TARGETS = ['time', 'name', 'latest'] as const

function RestoreButton(props: ResourceProps) {
  const { cluster, view, resource } = props
  const { t, fullTime } = useI18n()
  const zone = useTimeZone()
  const [target, setTarget] = useState('time')
  const [time, setTime] = useState('')
  const [point, setPoint] = useState('')
  const isTimeValid = !Number.isNaN(Date.parse(`${time}Z`))
  const options: Record<string, string> = {
    time: isTimeValid ? `--time=${new Date(parseLocalTime(time, zone)).toISOString()}` : '',
    name: point && `--name=${point}`,
    latest: '--latest',
  }
  const command = [
    'postgresql',
    'restore',
    toDatabaseName(props),
    ...(options[target] ? [options[target]] : []),
  ]
  const oldest = resource.database?.replicas
    .flatMap((replica) => replica.details?.backup?.backups ?? [])
    .find((backup) => backup.inHistory)
  return (
    <TaskButton
      cluster={cluster.id}
      label={t('repair.restore')}
      title={t('repair.restoreTitle', { name: resource.name })}
      node={chooseCommandNode(cluster, view.active)}
      check={{ label: t('repair.prepare'), command: [...command, '--prepare'] }}
      command={[...command, '--yes']}
      incomplete={!options[target]}
      confirmationText={view.name}
      button={{ c: 'var(--bad)' }}
    >
      <p>{t('repair.restoreDescription')}</p>
      <Radio.Group label={t('repair.target')} value={target} onChange={setTarget}>
        <div className={classes.options} style={{ marginTop: 8 }}>
          {TARGETS.map((value) => (
            <Radio key={value} value={value} label={t(`repair.target_${value}`)} />
          ))}
        </div>
      </Radio.Group>
      {target === 'time' && (
        <TextInput
          type="datetime-local"
          step={1}
          label={t('repair.time', { zone })}
          description={oldest && t('repair.earliest', { time: fullTime(oldest.finished) })}
          value={time}
          onChange={(event) => setTime(event.currentTarget.value)}
        />
      )}
      {target === 'name' && (
        <TextInput
          label={t('repair.point')}
          value={point}
          onChange={(event) => setPoint(event.currentTarget.value)}
        />
      )}
      <Alert color="red">{t('repair.restoreDanger', { group: view.name })}</Alert>
    </TaskButton>
  )
}

function CancelRestoreButton(props: ResourceProps) {
  const { t } = useI18n()
  return (
    <TaskButton
      cluster={props.cluster.id}
      label={t('repair.cancelRestore')}
      title={t('repair.cancelRestoreTitle', { name: props.resource.name })}
      node={chooseCommandNode(props.cluster, props.view.active)}
      command={['postgresql', 'restore', toDatabaseName(props), '--cancel']}
    >
      <p>{t('repair.cancelRestoreDescription')}</p>
    </TaskButton>
  )
}
