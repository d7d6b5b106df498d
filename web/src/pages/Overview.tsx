import { useMediaQuery } from '@mantine/hooks'
import IconUserCheck from '@tabler/icons-react/icons/IconUserCheck'
import { lazy, Suspense, useMemo } from 'react'
import { Link } from 'wouter'
import { Counters } from '../components/Counters'
import { Deferred } from '../components/Deferred'
import { Health } from '../components/Health'
import { LiveEvents } from '../components/LiveEvents'
import { NodeLoad } from '../components/NodeLoad'
import { type Column, Table } from '../components/Table'
import type { Acknowledgement } from '../generated/hasys/manager/v1/manager_pb'
import { useFailoverText } from '../i18n/failoverText'
import { useI18n } from '../i18n/format'
import { FAILOVER_SHOWN_MS, getFailoverTime } from '../state/alerts'
import { isInBusinessGroup } from '../state/businessGroups'
import { CONDITIONS, canFailOver, type GroupRow, getGroupRows } from '../state/health'
import { useAgeInMinutes, useSnapshot } from '../state/liveStore'
import { countRows, matchesQuery } from '../state/overview'
import { isAccessDenied } from '../state/snapshot'
import { groupPath, nodePath, useUrlParam } from '../state/url'
import { useVisitor } from '../state/visitor'

// These load after the first render, because they bring large controls that nothing else on this page uses.
const AddCluster = lazy(() =>
  import('../components/AddCluster').then(({ AddCluster }) => ({ default: AddCluster })),
)
const BusinessGroupSelect = lazy(() => import('../components/BusinessGroupSelect'))
const NoAccess = lazy(() => import('../components/NoAccess'))
const UnfinishedCommands = lazy(() => import('../components/UnfinishedCommands'))

/**
 * Show whether each group is healthy and would survive the next failure. There is one row for each group,
 * worst first.
 */
export default function Overview() {
  const { t } = useI18n()
  const snapshot = useSnapshot()
  const [state, setState] = useUrlParam('state')
  const [query] = useUrlParam('find')
  const [businessGroup, setBusinessGroup] = useUrlParam('business')
  const allRows = useMemo(() => getGroupRows(snapshot), [snapshot])
  const rows = useMemo(
    () => allRows.filter((row) => isInBusinessGroup(row, businessGroup)),
    [allRows, businessGroup],
  )
  const counts = useMemo(() => countRows(rows), [rows])
  const visible = useMemo(
    () => rows.filter((row) => matchesState(row, state) && matchesQuery(row, query)),
    [rows, state, query],
  )
  const narrow = useMediaQuery('(max-width: 1199px)', false, { getInitialValueInEffect: false })
  const hasManyClusters = snapshot.clusters.size > 1
  const hasBusinessGroups = allRows.some((row) => row.businessGroup)
  const columns = useColumns(hasManyClusters, hasBusinessGroups, narrow)
  return (
    <div className="stack">
      {[...snapshot.clusters.values()]
        .filter((cluster) => cluster.view?.unfinishedCommands.length)
        .map((cluster) => (
          <Suspense key={cluster.id}>
            <UnfinishedCommands cluster={cluster} />
          </Suspense>
        ))}
      <div className="row wrap apart">
        <Counters
          label={t('overview.filter')}
          total={rows.length}
          counts={[
            ...CONDITIONS.map((condition) => ({
              key: condition,
              count: counts[condition],
              condition,
              text: t(`condition.${condition}`),
            })),
            {
              key: 'cared',
              count: counts.cared,
              condition: 'stopped' as const,
              text: t('acknowledge.acknowledged'),
            },
            { key: 'paused', count: counts.paused, condition: 'alone' as const, text: t('overview.paused') },
          ]}
          selected={state}
          onSelect={setState}
        />
        <div className="row wrap" style={{ flexGrow: 1, justifyContent: 'flex-end' }}>
          <Deferred>
            <BusinessGroupSelect rows={allRows} selected={businessGroup} onSelect={setBusinessGroup} />
          </Deferred>
        </div>
      </div>
      <Table
        label={t('menu.overview')}
        rows={visible}
        columns={columns}
        getRowKey={(row) => row.key}
        getRowHref={(row) => groupPath(row.cluster.id, row.name)}
        isRowStale={(row) => row.condition === 'silent'}
        rowHeight={narrow ? 52 : 40}
        empty={<EmptyState totalRows={allRows.length} />}
      />
      <LiveEvents />
    </div>
  )
}

/** Suggest the next step when the table is empty. `totalRows` is the number of groups before filtering. */
function EmptyState({ totalRows }: { totalRows: number }) {
  const { t } = useI18n()
  const { administrator } = useVisitor()
  const snapshot = useSnapshot()
  if (totalRows) return t('overview.noMatch')
  if (!snapshot.time) return t('layout.loading')
  const denied = [...snapshot.clusters.values()].filter(isAccessDenied)
  if (denied.length)
    return (
      <div className="stack" style={{ alignItems: 'center' }}>
        <Suspense>
          {denied.map((cluster) => (
            <NoAccess key={cluster.id} cluster={cluster} />
          ))}
        </Suspense>
      </div>
    )
  if (snapshot.clusters.size) return t('overview.none')
  return (
    <div className="stack" style={{ alignItems: 'center' }}>
      {t(administrator ? 'overview.first' : 'clusters.none')}
      {administrator && (
        <Suspense>
          <AddCluster />
        </Suspense>
      )}
    </div>
  )
}

function matchesState(row: GroupRow, state: string): boolean {
  if (state === 'cared' || row.acknowledged) return !state || (state === 'cared' && row.acknowledged)
  return !state || row.condition === state || (state === 'paused' && row.view.paused)
}

function useColumns(
  hasManyClusters: boolean,
  hasBusinessGroups: boolean,
  narrow: boolean,
): Column<GroupRow>[] {
  const { t } = useI18n()
  const failoverText = useFailoverText()
  return useMemo(() => {
    const getLocation = (row: GroupRow) =>
      [row.businessGroup, hasManyClusters && row.cluster.name].filter(Boolean).join(' · ')
    const columns: (Column<GroupRow> | false)[] = [
      {
        id: 'group',
        header: t('common.group'),
        width: narrow ? '28%' : '15%',
        sortValue: (row) => row.displayName,
        cell: (row) => (
          <>
            <Link href={groupPath(row.cluster.id, row.name)} className="name">
              {row.displayName}
            </Link>
            <div className="quiet small narrow one-line">{getLocation(row)}</div>
          </>
        ),
      },
      (hasManyClusters || hasBusinessGroups) && {
        id: 'place',
        header: t(hasBusinessGroups ? 'overview.businessCluster' : 'common.cluster'),
        width: hasBusinessGroups ? 190 : 150,
        minViewport: 1200,
        sortValue: getLocation,
        cell: (row) => <span className="quiet">{getLocation(row)}</span>,
      },
      {
        id: 'state',
        header: t('common.state'),
        width: 150,
        sortValue: (row) => CONDITIONS.indexOf(row.condition),
        cell: (row) => (
          <span className="row" style={{ gap: 4 }}>
            <Health condition={row.condition} />
            {row.acknowledged && <AcknowledgedIcon acknowledgement={row.details.acknowledged} />}
          </span>
        ),
      },
      {
        id: 'node',
        header: t('overview.runsOn'),
        width: narrow ? 84 : 216,
        sortValue: (row) => row.view.active,
        cell: (row) =>
          row.view.active ? (
            <>
              <Link href={nodePath(row.cluster.id, row.view.active)}>{row.view.active}</Link>{' '}
              <ActiveSince row={row} />
            </>
          ) : (
            <span className="quiet">{t('overview.noNode')}</span>
          ),
      },
      {
        id: 'next',
        header: t('overview.next'),
        minViewport: 600,
        sortValue: (row) => (canFailOver(row.view) ? 0 : 1),
        cell: (row) => (
          <FailoverOutlook
            row={row}
            text={
              canFailOver(row.view)
                ? failoverText.describeFailover(row.cluster.id, row.view)
                : failoverText.describeRisk(row.cluster.id, row.view)
            }
          />
        ),
      },
      {
        id: 'address',
        header: t('common.address'),
        width: 110,
        minViewport: 1200,
        sortValue: (row) => row.details.addresses.join(' '),
        cell: (row) => row.details.addresses.join(', '),
      },
      {
        id: 'cpu',
        header: t('common.cpu'),
        width: 112,
        minViewport: 1400,
        cell: (row) =>
          row.view.active && <NodeLoad cluster={row.cluster.id} node={row.view.active} metric="cpu" />,
      },
    ]
    return columns.filter((column) => column !== false)
  }, [hasManyClusters, hasBusinessGroups, narrow, t, failoverText])
}

/** Show how long ago the group failed over to its node, if that is recent, or else since when it runs there. */
function ActiveSince({ row }: { row: GroupRow }) {
  const { t, time, ago } = useI18n()
  const failedOverAt = getFailoverTime(row)
  // Only a change of the minute renders the cell again.
  const age = useAgeInMinutes(failedOverAt) * 60_000
  if (failedOverAt && age < FAILOVER_SHOWN_MS && row.details.lastFailover?.node === row.view.active)
    return (
      <span className="warn small wide" title={row.details.lastFailover.cause}>
        {t('alert.failedOver', { ago: ago(age) || t('alert.justNow') })}
      </span>
    )
  const since = time(row.details.since ?? row.view.since)
  return since && <span className="quiet small wide">{t('overview.since', { time: since })}</span>
}

/** Show which user has acknowledged the problem. */
function AcknowledgedIcon({ acknowledgement }: { acknowledgement?: Acknowledgement }) {
  const { t } = useI18n()
  const text = t('acknowledge.by', { name: acknowledgement?.person })
  return (
    <span title={acknowledgement?.word ? `${text}: ${acknowledgement.word}` : text}>
      <IconUserCheck size={16} role="img" aria-label={text} />
    </span>
  )
}

/** Show whether the group would survive the loss of its node. */
function FailoverOutlook({ row, text }: { row: GroupRow; text: string }) {
  const { t } = useI18n()
  if (row.condition === 'silent') return <span className="quiet">{t('overview.unknown')}</span>
  const isExpected = canFailOver(row.view) || row.condition === 'stopped'
  return (
    <span title={text} className={isExpected ? undefined : 'warn'}>
      {text}
    </span>
  )
}
