import { Button } from '@mantine/core'
import { Link } from 'wouter'
import type { GroupView } from '../generated/hasys/v1/api_pb'
import { useI18n } from '../i18n/format'
import {
  BACKUP_STATES,
  canBackUp,
  getBackupProblems,
  getBackupState,
  getLastBackupTime,
  isSetUp,
} from '../state/backups'
import { useDismissals } from '../state/dismissals'
import { usePermissions } from '../state/permissions'
import { groupBackupsPath } from '../state/url'
import { Health } from './Health'
import { Panel } from './Panel'

interface BackupSummaryProps {
  cluster: string
  view: GroupView
}

/** Show the state of a group's backups as an icon and a label. */
export function BackupHealth({ cluster, view }: BackupSummaryProps) {
  const { t } = useI18n()
  const [dismissed] = useDismissals()
  const state = getBackupState(view, dismissed[`${cluster}/${view.name}`])
  return <Health condition={BACKUP_STATES[state]}>{t(`data.state_${state}`)}</Health>
}

/** Summarize the backups of a group that has data, or offer to set them up. */
export function BackupSummary({ cluster, view }: BackupSummaryProps) {
  const { t, time } = useI18n()
  const { operate } = usePermissions(cluster, view.name)
  if (!canBackUp(view) && !isSetUp(view)) return null
  const path = groupBackupsPath(cluster, view.name)
  const last = getLastBackupTime(view)
  return (
    <Panel title={t('menu.backups')} aside={<BackupHealth cluster={cluster} view={view} />}>
      <div className="row wrap apart">
        <p>{last ? t('data.lastAt', { time: time(last) }) : t(isSetUp(view) ? 'data.none' : 'data.why')}</p>
        {isSetUp(view) || !operate ? (
          <Link href={path} className="link small">
            {t('data.open')}
          </Link>
        ) : (
          <Button component={Link} href={`${path}?open=settings`} size="xs">
            {t('data.setUp')}
          </Button>
        )}
      </div>
      {getBackupProblems(view).map((problem) => (
        <p key={problem} className="small warn">
          {problem}
        </p>
      ))}
    </Panel>
  )
}
