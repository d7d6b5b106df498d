// A replicated directory must exist on every node before its group can start.
import { Alert, Button } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { rpc } from '../api/client'
import { Nodes } from '../generated/hasys/v1/api_pb'
import { useI18n } from '../i18n/format'
import { useTasks } from '../state/tasks'
import type { Draft } from './draft'
import type { Manifest } from './manifests'

export type NodeDirectory = [node: string, path: string]

/** Return each pair of a node and a replicated directory. */
function listDirectories(items: readonly Manifest[]): NodeDirectory[] {
  return items
    .filter(({ kind }) => kind === 'ReplicatedDirectory')
    .flatMap(({ metadata, spec }) => {
      const group = items.find((item) => item.kind === 'Group' && item.metadata.name === metadata.group)
      return (group?.spec.nodes ?? []).map(({ name }: { name: string }) => [name, spec.path])
    })
}

/** Return the new directories that a node lacks. Only administrators can see them. */
export async function findMissingDirectories(draft: Draft): Promise<NodeDirectory[]> {
  const known = new Set(listDirectories(draft.original ?? []).map(String))
  const needed = listDirectories(draft.items).filter((pair) => !known.has(String(pair)))
  const results = await Promise.allSettled(
    needed.map(([node, path]) => rpc(Nodes.method.inventory, { node, paths: [path] }, draft.cluster)),
  )
  const kinds = results.map((result) =>
    result.status === 'fulfilled' ? result.value.paths[0]?.kind : undefined,
  )
  return needed.filter((_, index) => (kinds[index] ?? 'directory') !== 'directory')
}

interface MissingDirectoriesProps {
  cluster: string
  missing: readonly NodeDirectory[]
  /** Called after an attempt to create them, so that the caller checks again. */
  onChange: () => void
}

/** Name the directories that a node lacks, and offer to create them. */
export function MissingDirectories({ cluster, missing, onChange }: MissingDirectoriesProps) {
  const { t } = useI18n()
  const tasks = useTasks(cluster)
  const creation = useMutation({
    mutationFn: async () => {
      for (const [node, path] of missing) {
        const title = t('review.createDirectoryTask', { node, path })
        const task = await tasks.query({
          node,
          title,
          arguments: ['node', 'exec', node, '--', 'mkdir', '-p', '--', path],
        })
        if (task.state !== 'Succeeded') break
      }
    },
    onSuccess: onChange,
  })
  if (!missing.length) return null
  return (
    <Alert color="red" role="alert" title={t('review.directoriesMissing')}>
      {missing.map(([node, path]) => (
        <p key={`${node} ${path}`}>{t('review.directoryMissing', { node, path })}</p>
      ))}
      {creation.error && <p>{creation.error.message}</p>}
      <Button mt="xs" variant="default" loading={creation.isPending} onClick={() => creation.mutate()}>
        {t('review.createDirectories')}
      </Button>
    </Alert>
  )
}
