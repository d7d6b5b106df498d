import { Alert, Button } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { useI18n } from '../../i18n/format'
import { usePermissions } from '../../state/permissions'
import type { Cluster } from '../../state/snapshot'
import { pickTaskNode, useTasks } from '../../state/tasks'

/** Show the change of the two-node policy or of the third voter that is in progress, if there is one. */
export default function PolicyChange({ cluster }: { cluster: Cluster }) {
  const { t } = useI18n()
  const { operate } = usePermissions(cluster.id)
  const tasks = useTasks(cluster.id)
  const undo = useMutation({
    mutationFn: () =>
      tasks.run({
        node: pickTaskNode(cluster),
        title: t('policy.undo'),
        arguments: ['cluster', 'policy', 'undo'],
      }),
  })
  if (!cluster.view?.policyChange) return null
  return (
    <Alert color="yellow" role="status" title={t('policy.inProgress')}>
      <div className="row wrap apart">
        <span>{undo.error?.message ?? cluster.view.policyChange}</span>
        {operate && (
          <Button variant="default" size="xs" loading={undo.isPending} onClick={() => undo.mutate()}>
            {t('policy.undo')}
          </Button>
        )}
      </div>
    </Alert>
  )
}
