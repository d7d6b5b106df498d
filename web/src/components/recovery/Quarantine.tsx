import { Alert, Button, TextInput } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { useState } from 'react'
import { useI18n } from '../../i18n/format'
import { getRespondingNodes, mayRequestRecovery } from '../../state/recovery'
import { type Cluster, isUnreachable } from '../../state/snapshot'
import { useTasks } from '../../state/tasks'
import { Panel } from '../Panel'
import classes from './Recovery.module.css'
import { reportFailure } from './reportFailure'
import { TaskButton } from './TaskButton'

/** The largest entry that is offered as a download, which the browser holds in memory.
 * A larger one can be exported on its node. */
const MAX_DOWNLOAD_BYTES = 200_000_000

/** An entry as `hasys data quarantine list -o json` prints it. */
interface Entry {
  id: string
  time: string
  state: 'Complete' | 'Incomplete' | 'Missing'
  bytes: number
  group: string
  resource: string
  path: string
  localizedReason: string
}

interface NodeProps {
  cluster: string
  node: string
}

/** Show the quarantine of one node. It needs no quorum. */
export function QuarantinePanel({ cluster, node }: { cluster: Cluster; node: string }) {
  const { t } = useI18n()
  if (isUnreachable(cluster) || !mayRequestRecovery(cluster) || !getRespondingNodes(cluster).includes(node))
    return null
  return (
    <Panel title={t('quarantine.title')} flush>
      <ul className={classes.rows}>
        <QuarantineRows cluster={cluster.id} node={node} />
      </ul>
    </Panel>
  )
}

/** Render the list items for a node's quarantine. Only root can read it, so the entries load on request. */
export function QuarantineRows({ cluster, node }: NodeProps) {
  const { t } = useI18n()
  const tasks = useTasks(cluster)
  const [deleted, setDeleted] = useState<string[]>([])
  const title = t('quarantine.of', { node })
  const list = useMutation({
    mutationFn: async () => {
      const task = await tasks.query({ node, title, arguments: ['data', 'quarantine', 'list', '-o', 'json'] })
      if (task.state !== 'Succeeded') return null
      return { entries: JSON.parse(task.output) as Entry[], warnings: task.errors }
    },
  })
  const entries = list.data?.entries.filter(({ id }) => !deleted.includes(id))
  return (
    <>
      <li aria-label={title}>
        <div>
          <b>{title}</b>
          <p className="quiet small" aria-live="polite">
            {t(entries?.length === 0 ? 'quarantine.empty' : 'quarantine.description')}
          </p>
          <p className="warn small">{list.error?.message ?? list.data?.warnings}</p>
        </div>
        <Button variant="default" size="xs" loading={list.isPending} onClick={() => list.mutate()}>
          {t('quarantine.list')}
        </Button>
      </li>
      {entries?.map((entry) => (
        <EntryRow
          key={entry.id}
          cluster={cluster}
          node={node}
          entry={entry}
          onDeleted={() => setDeleted((ids) => [...ids, entry.id])}
        />
      ))}
    </>
  )
}

function EntryRow({ cluster, node, entry, onDeleted }: NodeProps & { entry: Entry; onDeleted: () => void }) {
  const { t, bytes, fullTime } = useI18n()
  const tasks = useTasks(cluster)
  const { id } = entry
  const [path, setPath] = useState(`/var/tmp/${id}`)
  const hasData = entry.state !== 'Missing'
  const runTask = (key: string, command: string[]) =>
    tasks.run({ node, title: t(key, { id }), arguments: command }).catch(reportFailure)
  return (
    <li aria-label={id} className={classes.entry}>
      <div>
        <b>{id}</b>{' '}
        <span className="quiet small">
          {[`${entry.group}/${entry.resource}`, fullTime(Date.parse(entry.time)), bytes(entry.bytes)].join(
            ' · ',
          )}
        </span>
        <p className="small">{entry.localizedReason}</p>
        {entry.state !== 'Complete' && <p className="warn small">{t(`quarantine.state${entry.state}`)}</p>}
      </div>
      <div className="row wrap">
        {hasData && (
          <Button
            variant="default"
            size="xs"
            onClick={() => runTask('quarantine.inspectTitle', ['data', 'quarantine', 'inspect', id])}
          >
            {t('quarantine.inspect')}
          </Button>
        )}
        {hasData && entry.bytes <= MAX_DOWNLOAD_BYTES && (
          <Button
            variant="default"
            size="xs"
            onClick={() =>
              runTask('quarantine.exportTitle', [
                'data',
                'quarantine',
                'export',
                id,
                `${id}.tar.gz`,
                '--archive',
              ])
            }
          >
            {t('quarantine.download')}
          </Button>
        )}
        {hasData && (
          <TaskButton
            cluster={cluster}
            label={t('quarantine.export')}
            title={t('quarantine.exportTitle', { id })}
            node={node}
            command={['data', 'quarantine', 'export', id, path]}
            incomplete={!path.startsWith('/')}
          >
            <p>{t('quarantine.exportDescription', { node, size: bytes(entry.bytes) })}</p>
            <TextInput
              label={t('quarantine.path', { node })}
              value={path}
              error={!path.startsWith('/') && t('repair.absolutePath')}
              onChange={(event) => setPath(event.currentTarget.value)}
            />
          </TaskButton>
        )}
        <TaskButton
          cluster={cluster}
          label={t('quarantine.delete')}
          title={t('quarantine.deleteTitle', { id })}
          node={node}
          command={['data', 'quarantine', 'delete', id, '--yes']}
          confirmationText={id}
          onEnded={(task) => task.state === 'Succeeded' && onDeleted()}
          button={{ c: 'var(--bad)' }}
        >
          <Alert color="red">
            {t('quarantine.deleteDanger', { size: bytes(entry.bytes), path: entry.path })}
          </Alert>
        </TaskButton>
      </div>
    </li>
  )
}
