import { useMemo } from 'react'
import { Link } from 'wouter'
import { AddCluster } from '../components/AddCluster'
import { Health } from '../components/Health'
import { ManagerProtection } from '../components/ManagerProtection'
import { type Column, Table } from '../components/Table'
import { useI18n } from '../i18n/format'
import {
  CONDITIONS,
  type Condition,
  compareConditions,
  type GroupRow,
  getClusterCondition,
  getGroupRowsByCluster,
} from '../state/health'
import { useSnapshot } from '../state/liveStore'
import { matchesQuery, matchesWords } from '../state/overview'
import { type Cluster, isAccessDenied } from '../state/snapshot'
import { clusterPath, useUrlParam } from '../state/url'
import { useVisitor } from '../state/visitor'

interface Row {
  cluster: Cluster
  condition: Condition
  groups: GroupRow[]
  time: number
}

/** List the clusters with their leader and quorum, on which everything else depends. */
export default function Clusters() {
  const { t } = useI18n()
  const snapshot = useSnapshot()
  const { administrator } = useVisitor()
  const rows = useMemo(() => {
    const groups = getGroupRowsByCluster(snapshot)
    const unsorted: Row[] = [...snapshot.clusters.values()].map((cluster) => ({
      cluster,
      condition: getClusterCondition(cluster),
      groups: groups.get(cluster.id) ?? [],
      time: snapshot.time,
    }))
    return unsorted.sort(
      (a, b) => compareConditions(a.condition, b.condition) || a.cluster.name.localeCompare(b.cluster.name),
    )
  }, [snapshot])
  const [query] = useUrlParam('find')
  const isShown = ({ cluster, groups }: Row) =>
    matchesWords([cluster.name, ...cluster.nodes.keys()], query) ||
    groups.some((group) => matchesQuery(group, query))
  const columns = useColumns()
  return (
    <div className="stack">
      {administrator && (
        <div className="row">
          <AddCluster />
        </div>
      )}
      <Table
        label={t('menu.clusters')}
        rows={rows.filter(isShown)}
        columns={columns}
        getRowKey={(row) => row.cluster.id}
        getRowHref={(row) => clusterPath(row.cluster.id)}
        isRowStale={(row) => row.condition === 'silent'}
        empty={snapshot.time ? t(rows.length ? 'layout.noResults' : 'clusters.none') : t('layout.loading')}
      />
      <ManagerProtection />
    </div>
  )
}

function useColumns(): Column<Row>[] {
  const { t, time, duration } = useI18n()
  return useMemo(
    () => [
      {
        id: 'cluster',
        header: t('common.cluster'),
        sortValue: (row) => row.cluster.name,
        cell: (row) => (
          <Link href={clusterPath(row.cluster.id)} className="name">
            {row.cluster.name}
          </Link>
        ),
      },
      {
        id: 'state',
        header: t('common.state'),
        width: 150,
        sortValue: (row) => CONDITIONS.indexOf(row.condition),
        cell: (row) => <ClusterHealth cluster={row.cluster} condition={row.condition} />,
      },
      {
        id: 'leader',
        header: t('cluster.leader'),
        width: 110,
        sortValue: (row) => row.cluster.view?.leader ?? '',
        cell: (row) => row.cluster.view?.leader || '–',
      },
      {
        id: 'voters',
        header: t('cluster.voters'),
        width: 110,
        minViewport: 900,
        sortValue: (row) => row.cluster.view?.voters ?? 0,
        cell: (row) => row.cluster.view?.voters,
      },
      {
        id: 'groups',
        header: t('cluster.groups'),
        width: '24%',
        minViewport: 600,
        sortValue: (row) => row.groups.length,
        cell: (row) =>
          CONDITIONS.map(
            (condition) =>
              [condition, row.groups.filter((group) => group.condition === condition).length] as const,
          )
            .filter(([, count]) => count > 0)
            .map(([condition, count]) => `${count} ${t(`condition.${condition}`)}`)
            .join(' · '),
      },
      {
        id: 'bound',
        header: t('clusters.bound'),
        width: 180,
        minViewport: 1200,
        cell: (row) => row.cluster.view?.failoverBound && duration(row.cluster.view.failoverBound),
      },
      {
        id: 'heard',
        header: t('clusters.lastSeen'),
        width: '20%',
        minViewport: 1400,
        sortValue: (row) => row.cluster.lastSeen ?? row.time,
        cell: (row) =>
          row.condition === 'silent' ? (
            <span title={row.cluster.error}>
              {time(row.cluster.lastSeen)} {row.cluster.error}
            </span>
          ) : (
            time(row.time)
          ),
      },
    ],
    [t, time, duration],
  )
}

export function ClusterHealth({ cluster, condition }: { cluster: Cluster; condition: Condition }) {
  const { t } = useI18n()
  const text = isAccessDenied(cluster)
    ? t('clusters.accessDenied')
    : condition === 'failed'
      ? t('cluster.noQuorum')
      : condition === 'alone'
        ? t('nodes.alone')
        : undefined
  return <Health condition={condition}>{text}</Health>
}
