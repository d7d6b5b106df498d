import { Button } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { Link } from 'wouter'
import { Panel } from '../../components/Panel'
import { useI18n } from '../../i18n/format'
import type { Cluster } from '../../state/snapshot'
import { useTasks } from '../../state/tasks'
import { useAdminServer, useNodeDetails } from './hooks'
import { Failure } from './parts'
import { addNodePath, backupPath, patchPath, policyPath } from './paths'

/** Offer the jobs that concern a whole cluster, and point to a patch run that is not finished. */
export default function ClusterAdministration({ cluster }: { cluster: Cluster }) {
  const { t } = useI18n()
  const server = useAdminServer(cluster)
  const tasks = useTasks(cluster.id)
  const support = useMutation({
    mutationFn: () =>
      tasks.run({ node: server, title: t('servers.support'), arguments: ['doctor', 'support'] }),
  })
  const run = useNodeDetails(cluster).all.find(
    ({ rolling }) => rolling && rolling.state !== 'Finished',
  )?.rolling
  const links = [
    [addNodePath(cluster.id), t('servers.add')],
    [patchPath(cluster.id), t('patch.title')],
    ...(cluster.view?.policy ? [[policyPath(cluster.id), t('policy.change')]] : []),
    [backupPath(cluster.id), t('backup.title')],
  ]
  return (
    <Panel title={t('servers.administration')}>
      <div className="stack">
        {run && (
          <Link href={patchPath(cluster.id)} className="link">
            {t(run.state === 'Stopped' ? 'patch.hasStopped' : 'patch.isRunning')}
          </Link>
        )}
        <div className="row wrap">
          {links.map(([href = '', text]) => (
            <Button key={href} component={Link} href={href} variant="default">
              {text}
            </Button>
          ))}
          <Button
            variant="default"
            loading={support.isPending}
            disabled={!server}
            onClick={() => support.mutate()}
          >
            {t('servers.support')}
          </Button>
        </div>
        <Failure text={support.error?.message} />
      </div>
    </Panel>
  )
}
