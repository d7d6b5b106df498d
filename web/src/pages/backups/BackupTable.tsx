import { Button } from '@mantine/core'
import { type CSSProperties, useMemo } from 'react'
import { Health } from '../../components/Health'
import { type Column, Table } from '../../components/Table'
import type { GroupBackupInfo } from '../../generated/hasys/v1/objects_pb'
import { useI18n } from '../../i18n/format'
import classes from './Backups.module.css'

/** A dialog to open, and the backup to preselect in it. */
export interface BackupAction {
  name: 'restore' | 'test'
  backup?: string
}

interface BackupTableProps {
  /** Oldest first. */
  backups: readonly GroupBackupInfo[]
  /** False for a group that has only a database, which is restored to a time instead. */
  canRestore: boolean
  /** Absent if the user can only look. */
  onAction?: (action: BackupAction) => void
}

/** List backups, newest first, and mark those on both sides of a mass change. */
export function BackupTable({ backups, canRestore, onAction }: BackupTableProps) {
  const { t, time, fullTime, bytes, number } = useI18n()
  const rows = useMemo(() => [...backups].reverse(), [backups])
  const describe = (backup: GroupBackupInfo) => {
    if (backup.massChange) return <Health condition="failed">{t('data.state_massChange')}</Health>
    if (backups.some(({ lastIntact }) => lastIntact === backup.id))
      return <Health condition="well">{t('data.beforeChange')}</Health>
    return <span className="quiet">{t(`data.reason_${backup.reason}`, { defaultValue: '' })}</span>
  }
  const columns: Column<GroupBackupInfo>[] = [
    {
      id: 'time',
      header: t('data.time'),
      cell: (backup) => (
        <>
          <time className="wide">{fullTime(backup.time)}</time>
          <time className="narrow">{time(backup.time)}</time>
        </>
      ),
    },
    { id: 'changed', header: t('data.changed'), cell: (backup) => <ChangedShare backup={backup} /> },
    { id: 'note', header: t('data.note'), width: 205, minViewport: 900, cell: describe },
    ...(
      [
        ['files', (backup) => number(Number(backup.files))],
        ['size', (backup) => bytes(Number(backup.sizeBytes))],
        ['id', (backup) => <code>{backup.id.slice(0, 8)}</code>],
      ] satisfies [string, Column<GroupBackupInfo>['cell']][]
    ).map(([id, cell]) => ({ id, cell, header: t(`data.${id}`), ...DETAIL_COLUMN })),
  ]
  const actions: BackupAction['name'][] = canRestore ? ['test', 'restore'] : ['test']
  if (onAction)
    columns.push({
      id: 'actions',
      header: t('data.actions'),
      width: 140,
      alignRight: true,
      cell: ({ id }) =>
        actions.map((name) => (
          <Button
            key={name}
            size="compact-xs"
            ml={4}
            variant="default"
            onClick={() => onAction({ name, backup: id })}
          >
            {t(`data.${name}`)}
          </Button>
        )),
    })
  return (
    <Table
      label={t('data.list')}
      rows={rows}
      columns={columns}
      getRowKey={({ id }) => id}
      empty={t('data.none')}
    />
  )
}

const DETAIL_COLUMN = { width: 90, minViewport: 1200, alignRight: true } as const

function ChangedShare({ backup }: { backup: GroupBackupInfo }) {
  const { percent } = useI18n()
  const share = backup.changedShare * 100
  return (
    <div className="row" data-health={backup.massChange ? 'failed' : 'stopped'}>
      <span className={classes.share}>{share > 0 && share < 1 ? `< ${percent(1)}` : percent(share)}</span>
      <span className={classes.bar} style={{ '--share': `${share}%` } as CSSProperties} />
    </div>
  )
}
