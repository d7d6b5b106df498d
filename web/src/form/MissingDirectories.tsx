// A replicated directory must exist on every node before its group can start.
import { Alert, Button } from '@mantine/core'
import { useMutation, useQuery } from '@tanstack/react-query'
import { rpc } from '../api/client'
import { Nodes } from '../generated/hasys/v1/api_pb'
import { useI18n } from '../i18n/format'
import { useTasks } from '../state/tasks'
import type { Draft } from './draft'
import type { Manifest } from './manifests'

/** Return each pair of a node and a replicated directory. */
function listDirectories(items: readonly Manifest[]): [node: string, path: string][] {
  return items
    .filter(({ kind }) => kind === 'ReplicatedDirectory')
    .flatMap(({ metadata, spec }) => {
      const group = items.find((item) => item.kind === 'Group' && item.metadata.name === metadata.group)
      return (group?.spec.nodes ?? []).map(({ name }: { name: string }) => [name, spec.path])
    })
}

/** Name the new directories that a node lacks, and offer to create them. Only administrators can see them. */
export function MissingDirectories({ draft }: { draft: Draft }) {
  const { t } = useI18n()
  const tasks = useTasks(draft.cluster)
  const known = new Set(listDirectories(draft.original ?? []).map(String))
  const needed = listDirectories(draft.items).filter((pair) => !known.has(String(pair)))
  const { data: missing = [], refetch } = useQuery({
    queryKey: ['missingDirectories', draft.cluster, needed],
    queryFn: async () => {
      const results = await Promise.allSettled(
        needed.map(([node, path]) => rpc(Nodes.method.inventory, { node, paths: [path] }, draft.cluster)),
      )
      const kinds = results.map((result) => result.status === 'fulfilled' && result.value.paths[0]?.kind)
      return needed.filter((_, index) => kinds[index] === '')
    },
    gcTime: 0,
  })
  const creation = useMutation({
    mutationFn: async () => {
      for (const [node, path] of missing) {
        const title = t('review.createDirectoryTask', { node, path })
        const task = await tasks.query({
          node,
          title,
          arguments: ['run', node, '--', 'mkdir', '-p', '--', path],
        })
        if (task.state !== 'Succeeded') break
      }
      await refetch()
    },
  })
  if (!missing.length) return null
  return (
    <Alert color="yellow" role="alert" title={t('review.directoriesMissing')}>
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
