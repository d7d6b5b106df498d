import { Health } from '../../components/Health'
import type { ResourceProps } from '../../components/recovery/RepairButtons'
import { type Column, Table } from '../../components/Table'
import type { PostgreSQLBackupInfo } from '../../generated/hasys/v1/objects_pb'
import { useI18n } from '../../i18n/format'
import { getDatabaseBackups } from '../../state/backups'
import classes from './Backups.module.css'
import { DatabaseButtons } from './DatabaseButtons'

/** List pgBackRest's backups of a PostgreSQL database, with the actions that concern only this database. */
export function DatabaseBackups({ allowed, ...props }: ResourceProps & { allowed: boolean }) {
  const { t, time, fullTime, bytes } = useI18n()
  const { resource } = props
  const status = getDatabaseBackups(resource)
  const restore = resource.database?.replicas.find(({ details }) => details?.restore)?.details?.restore
  if (!status && !restore) return null
  const { backups = [], backupCount = 0 } = status ?? {}
  const oldest = backups.find((backup) => backup.inHistory)
  const facts = [
    oldest && t('data.databaseRange', { time: fullTime(oldest.finished) }),
    status?.running
      ? t('data.state_running')
      : status?.nextDue && `${t('data.next')}: ${time(status.nextDue)}`,
    backupCount > backups.length && t('data.shown', { shown: backups.length, all: backupCount }),
  ]
  const columns: Column<PostgreSQLBackupInfo>[] = [
    { id: 'time', header: t('data.time'), cell: (backup) => fullTime(backup.finished) },
    {
      id: 'note',
      header: t('data.note'),
      cell: ({ hasPageErrors, inHistory, type }) =>
        hasPageErrors ? (
          <Health condition="failed">{t('data.pageErrors')}</Health>
        ) : (
          <span className="quiet">{t(inHistory ? `data.type_${type}` : 'data.otherHistory')}</span>
        ),
    },
    {
      id: 'size',
      header: t('data.size'),
      width: 95,
      minViewport: 600,
      alignRight: true,
      cell: (backup) => bytes(Number(backup.databaseBytes)),
    },
    { id: 'id', header: t('data.id'), minViewport: 1200, cell: ({ label }) => <code>{label}</code> },
  ]
  const title = t('database.title', { name: resource.name })
  return (
    <section className="stack" aria-label={title}>
      <div className="row wrap apart">
        <div>
          <h2 className={classes.heading}>{title}</h2>
          <p className="quiet small">{facts.filter(Boolean).join(' · ')}</p>
        </div>
        <div className="row wrap">{allowed && <DatabaseButtons {...props} />}</div>
      </div>
      {restore && <p className="warn">{t(`database.restore${restore.state}`, { label: restore.backup })}</p>}
      <Table
        label={title}
        rows={[...backups].reverse()}
        columns={columns}
        getRowKey={({ label }) => label}
        empty={t(status?.hasReadRepository ? 'data.none' : 'data.notRead')}
      />
    </section>
  )
}
