import { Button } from '@mantine/core'
import { useMemo } from 'react'
import { Link } from 'wouter'
import { BackupHealth } from '../components/BackupSummary'
import { Health } from '../components/Health'
import { PageHeader } from '../components/PageHeader'
import { Panel } from '../components/Panel'
import { type Column, Table } from '../components/Table'
import { useI18n } from '../i18n/format'
import {
  BACKUP_STATES,
  getBackupProblems,
  getBackupState,
  getLastBackupTime,
  isSetUp,
} from '../state/backups'
import { useDismissals } from '../state/dismissals'
import { type GroupRow, getGroupRows } from '../state/health'
import { useSnapshot } from '../state/liveStore'
import { getPermissions } from '../state/permissions'
import { groupBackupsPath, repositoryRestorePath } from '../state/url'

const STATE_ORDER = Object.keys(BACKUP_STATES)
const getHref = (row: GroupRow) => groupBackupsPath(row.cluster.id, row.name)

/** List the state of the backups of all groups, worst first. */
export default function Backups() {
  const { t } = useI18n()
  const snapshot = useSnapshot()
  const [dismissed] = useDismissals()
  const groups = getGroupRows(snapshot)
  const rows = useMemo(() => {
    const getRank = (row: GroupRow) => STATE_ORDER.indexOf(getBackupState(row.view, dismissed[row.key]))
    return [...groups].sort((a, b) => getRank(a) - getRank(b) || a.displayName.localeCompare(b.displayName))
  }, [groups, dismissed])
  const hasSeveralClusters = snapshot.clusters.size > 1
  const columns = useColumns(hasSeveralClusters)
  const targets = [...snapshot.clusters.values()].filter(({ role }) => getPermissions(role).operate)
  return (
    <div className="stack">
      <PageHeader title={t('menu.backups')} />
      <p className="quiet">{t('data.why')}</p>
      <Table
        label={t('menu.backups')}
        rows={rows}
        columns={columns}
        getRowKey={(row) => row.key}
        getRowHref={getHref}
        isRowStale={(row) => row.condition === 'silent'}
        empty={t(snapshot.time ? 'data.noGroups' : 'layout.loading')}
      />
      {targets.length > 0 && (
        <Panel title={t('data.lostServers')}>
          <div className="stack">
            <p>{t('data.fromRepositoryIntro')}</p>
            <div className="row wrap">
              {targets.map(({ id, name }) => (
                <Button key={id} component={Link} href={repositoryRestorePath(id)} variant="default">
                  {hasSeveralClusters ? t('data.ontoCluster', { cluster: name }) : t('data.fromRepository')}
                </Button>
              ))}
            </div>
          </div>
        </Panel>
      )}
    </div>
  )
}

function useColumns(hasSeveralClusters: boolean): Column<GroupRow>[] {
  const { t, time } = useI18n()
  return useMemo(
    () => [
      {
        id: 'group',
        header: t('data.group'),
        sortValue: (row) => row.displayName,
        cell: (row) => (
          <>
            <Link href={getHref(row)} className="name">
              {row.displayName}
            </Link>{' '}
            {hasSeveralClusters && <span className="quiet small">{row.cluster.name}</span>}
          </>
        ),
      },
      {
        id: 'state',
        header: t('data.state'),
        width: 190,
        cell: ({ cluster, view, condition }) =>
          condition === 'silent' ? (
            <Health condition="silent" />
          ) : (
            <BackupHealth cluster={cluster.id} view={view} />
          ),
      },
      {
        id: 'last',
        header: t('data.last'),
        width: 150,
        minViewport: 600,
        sortValue: ({ view }) => getLastBackupTime(view),
        cell: ({ view }) => time(getLastBackupTime(view)),
      },
      {
        id: 'repository',
        header: t('data.repository'),
        minViewport: 1200,
        cell: ({ view }) => view.backup?.spec?.repository ?? (isSetUp(view) && 'pgBackRest'),
      },
      {
        id: 'problem',
        header: t('data.problem'),
        minViewport: 900,
        cell: ({ view }) => {
          const text = view.restore?.problem || getBackupProblems(view).join('; ')
          return (
            <span className="warn" title={text}>
              {text}
            </span>
          )
        },
      },
    ],
    [t, time, hasSeveralClusters],
  )
}
