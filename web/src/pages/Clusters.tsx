import { Title } from '@mantine/core'
import { useMemo } from 'react'
import { Link } from 'wouter'
import { AddCluster } from '../components/AddCluster'
import { Health } from '../components/Health'
import { type Column, Table } from '../components/Table'
import { useWords } from '../i18n/format'
import {
  CONDITIONS,
  type Condition,
  clusterCondition,
  type GroupRow,
  groupsByCluster,
  worseFirst,
} from '../state/health'
import { usePicture } from '../state/liveStore'
import { type Cluster, isClosed } from '../state/snapshot'
import { toCluster } from '../state/url'
import { useVisitor } from '../state/visitor'

interface Row {
  cluster: Cluster
  condition: Condition
  groups: GroupRow[]
  time: number
}

/** Who leads each cluster, and whether a majority agrees: what everything else rests on. */
export default function Clusters() {
  const { t } = useWords()
  const picture = usePicture()
  const { administrator } = useVisitor()
  const rows = useMemo(() => {
    const groups = groupsByCluster(picture)
    const made: Row[] = [...picture.clusters.values()].map((cluster) => ({
      cluster,
      condition: clusterCondition(cluster),
      groups: groups.get(cluster.id) ?? [],
      time: picture.time,
    }))
    return made.sort(
      (a, b) => worseFirst(a.condition, b.condition) || a.cluster.name.localeCompare(b.cluster.name),
    )
  }, [picture])
  const columns = useColumns()
  return (
    <div className="stack">
      <div className="row apart">
        <Title order={1} size="h3">
          {t('menu.clusters')}
        </Title>
        {administrator && <AddCluster />}
      </div>
      <Table
        label={t('menu.clusters')}
        rows={rows}
        columns={columns}
        keyOf={(row) => row.cluster.id}
        to={(row) => toCluster(row.cluster.id)}
        old={(row) => row.condition === 'silent'}
        empty={picture.time ? t('clusters.none') : t('frame.loading')}
      />
    </div>
  )
}

function useColumns(): Column<Row>[] {
  const { t, said, time, duration } = useWords()
  return useMemo(
    () => [
      {
        id: 'cluster',
        header: t('word.cluster'),
        value: (row) => row.cluster.name,
        cell: (row) => (
          <Link href={toCluster(row.cluster.id)} className="name">
            {row.cluster.name}
          </Link>
        ),
      },
      {
        id: 'state',
        header: t('word.state'),
        width: 150,
        value: (row) => CONDITIONS.indexOf(row.condition),
        cell: (row) => <ClusterHealth cluster={row.cluster} condition={row.condition} />,
      },
      {
        id: 'leader',
        header: t('cluster.leader'),
        width: 110,
        value: (row) => row.cluster.view?.leader ?? '',
        cell: (row) => row.cluster.view?.leader || '–',
      },
      {
        id: 'voters',
        header: t('cluster.voters'),
        width: 110,
        from: 900,
        value: (row) => row.cluster.view?.voters ?? 0,
        cell: (row) => row.cluster.view?.voters,
      },
      {
        id: 'groups',
        header: t('cluster.groups'),
        width: '24%',
        from: 600,
        value: (row) => row.groups.length,
        cell: (row) =>
          CONDITIONS.map(
            (one) => [one, row.groups.filter((group) => group.condition === one).length] as const,
          )
            .filter(([, count]) => count > 0)
            .map(([one, count]) => `${count} ${t(`condition.${one}`)}`)
            .join(' · '),
      },
      {
        id: 'bound',
        header: t('clusters.bound'),
        width: 130,
        from: 1200,
        cell: (row) => row.cluster.view?.failoverBound && duration(row.cluster.view.failoverBound),
      },
      {
        id: 'heard',
        header: t('clusters.heard'),
        width: '20%',
        from: 1400,
        value: (row) => row.cluster.heard ?? row.time,
        cell: (row) =>
          row.condition === 'silent' ? (
            <span title={said(row.cluster.trouble)}>
              {time(row.cluster.heard)} {said(row.cluster.trouble)}
            </span>
          ) : (
            time(row.time)
          ),
      },
    ],
    [t, said, time, duration],
  )
}

export function ClusterHealth({ cluster, condition }: { cluster: Cluster; condition: Condition }) {
  const { t } = useWords()
  const text = isClosed(cluster)
    ? t('clusters.closed')
    : condition === 'failed'
      ? t('cluster.noQuorum')
      : condition === 'alone'
        ? t('nodes.alone')
        : undefined
  return <Health condition={condition}>{text}</Health>
}
