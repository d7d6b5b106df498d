import { useMemo } from 'react'
import { Link } from 'wouter'
import { Counters } from '../components/Counters'
import { NodeHealth } from '../components/NodeHealth'
import { NodeLoad } from '../components/NodeLoad'
import { type Column, Table } from '../components/Table'
import type { NodeView } from '../generated/hasys/v1/api_pb'
import { useI18n } from '../i18n/format'
import { displayName } from '../state/displayName'
import { CONDITIONS, type Condition, compareConditions, getNodeCondition } from '../state/health'
import { useSnapshot } from '../state/liveStore'
import { matchesWords } from '../state/overview'
import { type Cluster, isUnreachable, type Snapshot } from '../state/snapshot'
import { nodePath, useUrlParam } from '../state/url'
import { ClusterJobButtons } from './servers/ClusterJobButtons'

interface Row {
  cluster: Cluster
  node: NodeView
  condition: Condition
  /** The technical name and the display name of each group that is Active on the node. */
  active: [string, string][]
}

function buildRows(snapshot: Snapshot): Row[] {
  const rows: Row[] = []
  for (const cluster of snapshot.clusters.values()) {
    const unreachable = isUnreachable(cluster)
    const active = new Map<string, Row['active']>()
    for (const [name, { view, labels }] of cluster.groups)
      if (view?.active)
        active.set(view.active, [...(active.get(view.active) ?? []), [name, displayName(name, labels)]])
    for (const node of cluster.nodes.values())
      rows.push({
        cluster,
        node,
        condition: unreachable ? 'silent' : getNodeCondition(node),
        active: (active.get(node.name) ?? []).sort(),
      })
  }
  return rows.sort(
    (a, b) =>
      compareConditions(a.condition, b.condition) ||
      a.cluster.name.localeCompare(b.cluster.name) ||
      a.node.name.localeCompare(b.node.name),
  )
}

/** List the nodes of all clusters, including witnesses. */
export default function Nodes() {
  const { t } = useI18n()
  const snapshot = useSnapshot()
  const [state, setState] = useUrlParam('state')
  const rows = useMemo(() => buildRows(snapshot), [snapshot])
  const [query] = useUrlParam('find')
  const isShown = ({ node, cluster, active, condition }: Row) =>
    (!state || condition === state) &&
    matchesWords([node.name, cluster.name, ...node.addresses, ...active.flat()], query)
  const columns = useColumns()
  return (
    <div className="stack">
      <div className="row wrap apart">
        <Counters
          label={t('overview.filter')}
          total={rows.length}
          counts={CONDITIONS.map((condition) => ({
            key: condition,
            count: rows.filter((row) => row.condition === condition).length,
            condition,
            text: t(`nodes.${condition}`),
          }))}
          selected={state}
          onSelect={setState}
        />
        <ClusterJobButtons clusters={[...snapshot.clusters.values()]} />
      </div>
      <Table
        label={t('menu.nodes')}
        rows={rows.filter(isShown)}
        columns={columns}
        getRowKey={(row) => `${row.cluster.id}/${row.node.name}`}
        getRowHref={(row) => nodePath(row.cluster.id, row.node.name)}
        isRowStale={(row) => row.condition === 'silent'}
        empty={snapshot.time ? t(rows.length ? 'layout.noResults' : 'nodes.none') : t('layout.loading')}
      />
    </div>
  )
}

function useColumns(): Column<Row>[] {
  const { t, translateLabel } = useI18n()
  return useMemo(
    () => [
      {
        id: 'node',
        header: t('common.node'),
        sortValue: (row) => row.node.name,
        cell: (row) => (
          <Link href={nodePath(row.cluster.id, row.node.name)} className="name">
            {row.node.name}
          </Link>
        ),
      },
      {
        id: 'cluster',
        header: t('common.cluster'),
        sortValue: (row) => row.cluster.name,
        cell: (row) => <span className="quiet">{row.cluster.name}</span>,
      },
      {
        id: 'state',
        header: t('common.state'),
        width: 150,
        sortValue: (row) => CONDITIONS.indexOf(row.condition),
        cell: (row) => <NodeHealth node={row.node} unreachable={row.condition === 'silent'} />,
      },
      {
        id: 'role',
        header: t('nodes.role'),
        width: 100,
        minViewport: 900,
        sortValue: (row) => row.node.role,
        cell: (row) => translateLabel(row.node.role),
      },
      {
        id: 'runs',
        header: t('nodes.runs'),
        width: '22%',
        minViewport: 600,
        sortValue: (row) => row.active.length,
        cell: (row) => {
          const names = row.active.map(([, name]) => name).join(', ')
          return <span title={names}>{names}</span>
        },
      },
      {
        id: 'message',
        header: t('nodes.message'),
        width: '20%',
        minViewport: 1400,
        sortValue: (row) => describeFaults(row.node),
        cell: (row) => <span className="warn">{describeFaults(row.node)}</span>,
      },
      {
        id: 'cpu',
        header: t('common.cpu'),
        width: 112,
        minViewport: 1200,
        sortValue: (row) => row.node.figures?.cpu ?? -1,
        cell: (row) => <NodeLoad cluster={row.cluster.id} node={row.node.name} metric="cpu" />,
      },
      {
        id: 'memory',
        header: t('common.memory'),
        width: 112,
        minViewport: 1200,
        sortValue: (row) => row.node.figures?.memory ?? -1,
        cell: (row) => <NodeLoad cluster={row.cluster.id} node={row.node.name} metric="memory" />,
      },
    ],
    [t, translateLabel],
  )
}

function describeFaults(node: NodeView): string {
  return [node.message, ...Object.entries(node.networks).map(([name, fault]) => `${name}: ${fault}`)]
    .filter(Boolean)
    .join('; ')
}
