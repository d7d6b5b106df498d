import type { PostgreSQLBackupStatus } from '../generated/hasys/v1/objects_pb'
import { useI18n } from '../i18n/format'

/** Show the last and the next backup of a PostgreSQL primary, and a replica's warning about backups. */
export function DatabaseBackups({ status }: { status: PostgreSQLBackupStatus | undefined }) {
  const { t, time } = useI18n()
  if (!status) return null
  const latest = status.backups.filter((backup) => backup.inHistory).at(-1)
  const facts = [
    latest
      ? t('database.backupLast', { label: latest.label, time: time(latest.finished) })
      : t('database.backupNone'),
    status.running
      ? t('database.backupRunning')
      : status.nextDue && t('database.backupNext', { time: time(status.nextDue) }),
  ]
  return (
    <>
      {status.hasReadRepository && <div className="small quiet">{facts.filter(Boolean).join(' · ')}</div>}
      {status.warning && <div className="small warn">{status.warning}</div>}
    </>
  )
}
