import { Anchor } from '@mantine/core'
import { useMutation, useQueries } from '@tanstack/react-query'
import { rpc } from '../api/client'
import { PageHeader } from '../components/PageHeader'
import { Panel } from '../components/Panel'
import { type Column, Table } from '../components/Table'
import { TaskState } from '../components/TaskState'
import { Tasks as TasksService } from '../generated/hasys/v1/api_pb'
import { useI18n } from '../i18n/format'
import { useSnapshot } from '../state/liveStore'
import { reopenTask, type Task } from '../state/tasks'

const REFETCH_INTERVAL_MS = 5000

interface Row {
  cluster: string
  clusterName: string
  task: Task
}

/** List the tasks of all nodes. Each node keeps its own, so those of an unreachable node are missing. */
export default function Tasks() {
  const { t, time, fullTime, translateActor } = useI18n()
  const clusters = [...useSnapshot().clusters.values()].filter(({ role }) => role && role !== 'Viewer')
  const sources = clusters.flatMap((cluster) =>
    [...cluster.nodes.values()]
      .filter(({ role }) => role !== 'Witness')
      .map(({ name }) => ({ cluster, name })),
  )
  const results = useQueries({
    queries: sources.map(({ cluster, name }) => ({
      queryKey: ['tasks', cluster.id, name],
      queryFn: () => rpc(TasksService.method.list, { node: name }, cluster.id),
      refetchInterval: REFETCH_INTERVAL_MS,
      retry: false,
    })),
  })
  const open = useMutation({ mutationFn: ({ cluster, task }: Row) => reopenTask(cluster, task) })
  const rows = sources
    .flatMap(({ cluster }, index) =>
      (results[index]?.data?.tasks ?? []).map((task) => ({
        cluster: cluster.id,
        clusterName: cluster.name,
        task,
      })),
    )
    .sort((a, b) => Number((b.task.created?.seconds ?? 0n) - (a.task.created?.seconds ?? 0n)))
  const silentNodes = sources.filter((_, index) => results[index]?.isError).map(({ name }) => name)
  const columns: Column<Row>[] = [
    {
      id: 'title',
      header: t('tasks.untitled'),
      cell: (row) => (
        <Anchor component="button" size="sm" ta="left" onClick={() => open.mutate(row)}>
          {row.task.spec?.title || `hasys ${row.task.spec?.arguments.slice(0, 2).join(' ')}`}
        </Anchor>
      ),
    },
    {
      id: 'state',
      header: t('tasks.state'),
      width: 180,
      cell: ({ task }) => <TaskState state={task.state} />,
    },
    {
      id: 'created',
      header: t('tasks.created'),
      width: 140,
      minViewport: 600,
      cell: ({ task }) => <time title={fullTime(task.created)}>{time(task.created)}</time>,
    },
    {
      id: 'actor',
      header: t('tasks.actor'),
      minViewport: 900,
      cell: ({ task }) => translateActor(task.actor),
    },
    {
      id: 'node',
      header: t('tasks.node'),
      minViewport: 900,
      cell: ({ task, clusterName }) => (clusters.length > 1 ? `${task.node} (${clusterName})` : task.node),
    },
  ]
  return (
    <div className="stack">
      <PageHeader title={t('menu.tasks')} />
      <p className="quiet">{t('tasks.description')}</p>
      {silentNodes.length > 0 && (
        <p className="warn">{t('tasks.silentNodes', { nodes: silentNodes.join(', ') })}</p>
      )}
      {open.error && (
        <p className="warn" role="alert">
          {open.error.message}
        </p>
      )}
      <Panel title={t('tasks.recent')} flush>
        <Table
          label={t('menu.tasks')}
          rows={rows}
          columns={columns}
          getRowKey={({ cluster, task }) => `${cluster}/${task.node}/${task.id}`}
          empty={results.some((result) => result.isPending) ? t('layout.loading') : t('tasks.none')}
        />
      </Panel>
    </div>
  )
}
