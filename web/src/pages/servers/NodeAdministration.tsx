import { Button } from '@mantine/core'
import { useMutation, useQueryClient } from '@tanstack/react-query'
import { Link, useLocation } from 'wouter'
import { ConfirmButton } from '../../components/ConfirmButton'
import { Panel, PropertyList } from '../../components/Panel'
import type { NodeView } from '../../generated/hasys/v1/api_pb'
import { useI18n } from '../../i18n/format'
import { isNodeRunning } from '../../state/servers'
import type { Cluster } from '../../state/snapshot'
import { type TaskSpec, useTasks } from '../../state/tasks'
import { clusterPath, clusterSettingsPath } from '../../state/url'
import { useAdminServer, useNodeDetails } from './hooks'
import { Bullets, Failure } from './parts'
import { joinPath, replaceNodePath } from './paths'
import { RunProgram } from './RunProgram'

const LOG_LINES = '1000'

/** Offer the jobs that concern one node, and show its certificate. */
export default function NodeAdministration({ cluster, node }: { cluster: Cluster; node: NodeView }) {
  const { t, fullTime } = useI18n()
  const { name } = node
  const tasks = useTasks(cluster.id)
  const queryClient = useQueryClient()
  const [, navigate] = useLocation()
  const details = useNodeDetails(cluster).responding.find((each) => each.node === name)
  const server = useAdminServer(cluster)
  const otherServer = useAdminServer(cluster, name)
  const task = useMutation({
    mutationFn: (spec: TaskSpec) => tasks.run(spec),
    onSettled: () => queryClient.invalidateQueries({ queryKey: ['nodeDetails', cluster.id] }),
  })
  const jobs = [
    { node: server, title: t('servers.log'), arguments: ['node', 'logs', name, '--lines', LOG_LINES] },
    { node: name, title: t('servers.doctor'), arguments: ['doctor'] },
    {
      node: details?.hasCaKey ? name : server,
      title: t('servers.renew'),
      arguments: ['cluster', 'cert', 'renew', '--member', name],
    },
  ]
  const remove = async () => {
    const title = t('servers.removeTitle', { node: name })
    const result = await tasks.run({
      node: otherServer,
      title,
      arguments: ['node', 'remove', name, '--update-groups'],
    })
    if (result.state === 'Succeeded') navigate(clusterPath(cluster.id))
  }
  const voters = [...cluster.nodes.values()].filter((each) => each.role !== 'Observer' && each.name !== name)
  return (
    <Panel title={t('servers.administration')}>
      <div className="stack">
        {details && (
          <PropertyList
            items={[
              [
                t('servers.certificate'),
                t(details.hasCaKey ? 'servers.renewsItself' : 'servers.needsRenewal', {
                  time: fullTime(details.certificateEnds),
                }),
              ],
              [t('servers.ca'), t('servers.validUntil', { time: fullTime(details.caEnds) })],
              [t('servers.caKey'), t(details.hasCaKey ? 'servers.hasCaKey' : 'servers.noCaKey')],
            ]}
          />
        )}
        <div className="row wrap">
          <Button
            component={Link}
            href={`${clusterSettingsPath(cluster.id)}?tab=nodes&node=${name}`}
            variant="default"
          >
            {t('settings.tab_nodes')}
          </Button>
          {details &&
            jobs.map((job) => (
              <Button key={job.title} variant="default" disabled={!job.node} onClick={() => task.mutate(job)}>
                {job.title}
              </Button>
            ))}
          {server && isNodeRunning(node) && node.role !== 'Witness' && (
            <RunProgram cluster={cluster.id} server={server} node={name} />
          )}
          {!isNodeRunning(node) && (
            <Button component={Link} href={joinPath(cluster.id, name)} variant="default">
              {t('servers.joinCommand')}
            </Button>
          )}
          <Button component={Link} href={replaceNodePath(cluster.id, name)} variant="default">
            {t('servers.replace')}
          </Button>
          {otherServer && cluster.view?.quorum && (
            <ConfirmButton title={t('servers.remove')} confirmationText={name} onConfirm={remove}>
              <Bullets
                items={[
                  t('servers.removeHint', { node: name }),
                  node.role !== 'Witness' && t('servers.drainFirst'),
                  node.role !== 'Observer' && voters.length === 2 && t('servers.twoRemain'),
                  t('servers.leaveHint'),
                ]}
              />
            </ConfirmButton>
          )}
        </div>
        <Failure text={task.error?.message} />
      </div>
    </Panel>
  )
}
