import { Title } from '@mantine/core'
import { useMemo } from 'react'
import { Link } from 'wouter'
import { Counters } from '../components/Counters'
import { NodeHealth } from '../components/NodeHealth'
import { Load } from '../components/NodeLoad'
import { type Column, Table } from '../components/Table'
import type { NodeView } from '../generated/hasys/v1/api_pb'
import { useWords } from '../i18n/format'
import { CONDITIONS, type Condition, nodeCondition, worseFirst } from '../state/health'
import { usePicture } from '../state/liveStore'
import { type Cluster, isSilent, type Picture } from '../state/snapshot'
import { toNode, useAddress } from '../state/url'

interface Row {
  cluster: Cluster
  node: NodeView
  condition: Condition
  active: string[]
}

function rowsOf(picture: Picture): Row[] {
  const rows: Row[] = []
  for (const cluster of picture.clusters.values()) {
    const silent = isSilent(cluster)
    const active = new Map<string, string[]>()
    for (const [name, { view }] of cluster.groups)
      if (view?.active) active.set(view.active, [...(active.get(view.active) ?? []), name])
    for (const node of cluster.nodes.values())
      rows.push({
        cluster,
        node,
        condition: silent ? 'silent' : nodeCondition(node),
        active: (active.get(node.name) ?? []).sort(),
      })
  }
  return rows.sort(
    (a, b) =>
      worseFirst(a.condition, b.condition) ||
      a.cluster.name.localeCompare(b.cluster.name) ||
      a.node.name.localeCompare(b.node.name),
  )
}

/** Every node of every cluster, witnesses included. */
export default function Nodes() {
  const { t } = useWords()
  const picture = usePicture()
  const [state, setState] = useAddress('state')
  const rows = useMemo(() => rowsOf(picture), [picture])
  const columns = useColumns()
  return (
    <div className="stack">
      <Title order={1} size="h3">
        {t('menu.nodes')}
      </Title>
      <Counters
        label={t('overview.filter')}
        all={rows.length}
        counts={CONDITIONS.map((one) => ({
          key: one,
          count: rows.filter((row) => row.condition === one).length,
          condition: one,
          text: t(`nodes.${one}`),
        }))}
        chosen={state}
        choose={setState}
      />
      <Table
        label={t('menu.nodes')}
        rows={rows.filter((row) => !state || row.condition === state)}
        columns={columns}
        keyOf={(row) => `${row.cluster.id}/${row.node.name}`}
        to={(row) => toNode(row.cluster.id, row.node.name)}
        old={(row) => row.condition === 'silent'}
        empty={picture.time ? t('nodes.none') : t('frame.loading')}
      />
    </div>
  )
}

function useColumns(): Column<Row>[] {
  const { t, said } = useWords()
  return useMemo(
    () => [
      {
        id: 'node',
        header: t('word.node'),
        value: (row) => row.node.name,
        cell: (row) => (
          <Link href={toNode(row.cluster.id, row.node.name)} className="name">
            {row.node.name}
          </Link>
        ),
      },
      {
        id: 'cluster',
        header: t('word.cluster'),
        value: (row) => row.cluster.name,
        cell: (row) => <span className="quiet">{row.cluster.name}</span>,
      },
      {
        id: 'state',
        header: t('word.state'),
        width: 150,
        value: (row) => CONDITIONS.indexOf(row.condition),
        cell: (row) => <NodeHealth node={row.node} silent={row.condition === 'silent'} />,
      },
      {
        id: 'role',
        header: t('nodes.role'),
        width: 100,
        from: 900,
        value: (row) => row.node.role,
        cell: (row) => said(row.node.role),
      },
      {
        id: 'runs',
        header: t('nodes.runs'),
        width: '22%',
        from: 600,
        value: (row) => row.active.length,
        cell: (row) => <span title={row.active.join(', ')}>{row.active.join(', ')}</span>,
      },
      {
        id: 'message',
        header: t('nodes.message'),
        width: '20%',
        from: 1400,
        value: (row) => troubles(row.node),
        cell: (row) => <span className="warn">{said(troubles(row.node))}</span>,
      },
      {
        id: 'cpu',
        header: t('word.cpu'),
        width: 112,
        from: 1200,
        value: (row) => row.node.figures?.cpu ?? -1,
        cell: (row) => <Load cluster={row.cluster.id} node={row.node.name} of="cpu" />,
      },
      {
        id: 'memory',
        header: t('word.memory'),
        width: 112,
        from: 1200,
        value: (row) => row.node.figures?.memory ?? -1,
        cell: (row) => <Load cluster={row.cluster.id} node={row.node.name} of="memory" />,
      },
    ],
    [t, said],
  )
}

function troubles(node: NodeView): string {
  return [node.message, ...Object.entries(node.networks).map(([name, fault]) => `${name}: ${fault}`)]
    .filter(Boolean)
    .join('; ')
}
