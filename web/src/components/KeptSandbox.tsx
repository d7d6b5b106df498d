import { Button } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { rpc } from '../api/client'
import { type GroupView, Operations } from '../generated/hasys/v1/api_pb'
import { useI18n } from '../i18n/format'
import { getDrillSpec } from '../state/actions'
import { toMs } from '../state/backups'
import { useSnapshot } from '../state/liveStore'
import { usePermissions } from '../state/permissions'
import type { Cluster } from '../state/snapshot'
import { Panel } from './Panel'
import { reportFailure } from './recovery/reportFailure'
import { ShellCommand } from './ShellCommand'

/** Show the copy of a group that a drill keeps running, with the command that queries it. */
export function KeptSandbox({ cluster, view }: { cluster: Cluster; view: GroupView }) {
  const { t, time } = useI18n()
  const now = useSnapshot().time
  const { operate } = usePermissions(cluster.id, view.name)
  const { node = '', keptUntil } = view.sandbox ?? {}
  const stop = useMutation({
    mutationFn: () => {
      const spec = { ...getDrillSpec(view.name, ['--cancel']), node }
      return rpc(Operations.method.create, { spec, requestId: crypto.randomUUID() }, cluster.id)
    },
    onError: reportFailure,
  })
  if (toMs(keptUntil) <= now || cluster.nodes.get(node)?.state === 'Lost') return null
  return (
    <Panel
      title={t('data.copy')}
      aside={
        operate && (
          <Button size="xs" variant="default" loading={stop.isPending} onClick={() => stop.mutate()}>
            {t('data.stopCopy')}
          </Button>
        )
      }
    >
      <p>{t('data.copyRuns', { node, time: time(keptUntil) })}</p>
      <ShellCommand text={`hasys doctor drill ${view.name} --exec -- bash`} />
    </Panel>
  )
}
