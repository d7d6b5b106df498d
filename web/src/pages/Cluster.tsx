import { useQuery } from '@tanstack/react-query'
import { useMemo } from 'react'
import { Link } from 'wouter'
import { ask } from '../api/client'
import { OnANode } from '../components/AdminCommands'
import { Sure } from '../components/ConfirmButton'
import { Events, joined } from '../components/EventList'
import { Health } from '../components/Health'
import { Heartbeats } from '../components/Heartbeats'
import { NodeHealth } from '../components/NodeHealth'
import { Missing } from '../components/NotFound'
import { Head } from '../components/PageHeader'
import { Facts, Panel } from '../components/Panel'
import { NoMajority } from '../components/QuorumAlert'
import { Requests } from '../components/RecentOperations'
import { Typed } from '../components/ShellCommand'
import { Clusters } from '../generated/hasys/manager/v1/manager_pb'
import { Maintenance, Status } from '../generated/hasys/v1/api_pb'
import { useWords } from '../i18n/format'
import { giving } from '../state/access'
import { clusterCondition, groupRows } from '../state/health'
import { usePicture } from '../state/liveStore'
import { type Cluster, isClosed, isSilent } from '../state/snapshot'
import { toClusterSettings, toGroup, toNode } from '../state/url'
import { useVisitor } from '../state/visitor'
import classes from './Cluster.module.css'
import { ClusterHealth } from './Clusters'

export default function ClusterPage({ cluster: id }: { cluster: string }) {
  const picture = usePicture()
  const { t } = useWords()
  const cluster = picture.clusters.get(id)
  const groups = useMemo(() => groupRows(picture).filter((row) => row.cluster.id === id), [picture, id])
  if (!picture.time) return null
  if (!cluster) return <Missing what={id} />
  if (isClosed(cluster)) return <Closed cluster={cluster} />
  const silent = isSilent(cluster)
  const condition = clusterCondition(cluster)
  return (
    <div className={`stack ${silent ? 'stale' : ''}`}>
      <Head
        title={cluster.name}
        state={<ClusterHealth cluster={cluster} condition={condition} />}
        actions={
          <div className="row">
            {!silent && (
              <Link href={toClusterSettings(id)} className="link">
                {t('settings.open')}
              </Link>
            )}
            <Leave cluster={cluster} />
          </div>
        }
      />
      <Leads cluster={cluster} />
      <div className="tiles">
        <Panel title={t('cluster.groups')}>
          <ul className={classes.list}>
            {groups.map((row) => (
              <li key={row.key}>
                <span className="one-line">
                  <Link href={toGroup(id, row.name)} className="name">
                    {row.name}
                  </Link>{' '}
                  <span className="quiet">{row.view.active}</span>
                </span>
                <Health condition={row.condition} />
              </li>
            ))}
          </ul>
          {!groups.length && <p className="quiet small">{t('overview.none')}</p>}
        </Panel>
        <Members cluster={cluster} silent={silent} />
        <Decisions cluster={cluster} silent={silent} />
        {cluster.view?.quorum && !silent && <Heartbeats cluster={cluster} />}
        <OnANode
          commands={{
            add: 'hasys member add n3 --address 192.0.2.13',
            backup: `hasys backup ${cluster.name}.backup`,
            support: 'hasys support',
            certificates: 'hasys cert show',
            managers: 'hasys manager list',
          }}
        />
      </div>
      <Requests cluster={cluster} silent={silent} />
      <Panel title={t('group.events')} flush>
        <Events events={joined(cluster.events)} most={20} />
      </Panel>
    </div>
  )
}

/** For administrators of the manager, also when the cluster is gone for good. */
function Leave({ cluster }: { cluster: Cluster }) {
  const { t } = useWords()
  const { administrator } = useVisitor()
  if (!administrator) return null
  const act = () => ask(Clusters.method.remove, { id: cluster.id })
  return (
    <Sure title={t('clusters.leave')} typed={cluster.name} act={act}>
      <div>
        <p>{t('clusters.leaveWhy')}</p>
        <Typed text="hasys manager list; hasys manager revoke NAME" />
      </div>
    </Sure>
  )
}

/** Who decides. */
function Leads({ cluster }: { cluster: Cluster }) {
  const { t } = useWords()
  const view = cluster.view
  if (!view?.quorum || view.rival) return <NoMajority cluster={cluster} />
  return (
    <p style={{ fontSize: '1.0625rem', maxWidth: '75ch' }}>
      {t('cluster.leads', { leader: view.leader, count: view.voters })}
    </p>
  )
}

/** For somebody without any right there. */
function Closed({ cluster }: { cluster: Cluster }) {
  const { t } = useWords()
  const { name } = useVisitor()
  return (
    <div className="stack" style={{ maxWidth: 640 }}>
      <Head
        title={cluster.name}
        state={<ClusterHealth cluster={cluster} condition="stopped" />}
        actions={<Leave cluster={cluster} />}
      />
      <p>{t('cluster.noRights')}</p>
      <Typed
        text={giving(
          { person: name },
          name.toLowerCase().replace(/[^a-z0-9]+/g, '-') || 'somebody',
          'Operator',
        )}
      />
    </div>
  )
}

function Members({ cluster, silent }: { cluster: Cluster; silent: boolean }) {
  const { t, said } = useWords()
  const members = useQuery({
    queryKey: ['members', cluster.id, cluster.view?.leader, cluster.nodes.size],
    queryFn: () => ask(Maintenance.method.listMembers, {}, cluster.id),
    enabled: !silent,
  }).data?.members
  return (
    <Panel title={t('cluster.members')}>
      <ul className={classes.list}>
        {[...cluster.nodes.values()].map((node) => {
          const member = members?.find((one) => one.name === node.name)
          const leads = cluster.view?.leader === node.name
          return (
            <li key={node.name}>
              <span>
                <Link href={toNode(cluster.id, node.name)} className="name">
                  {node.name}
                </Link>{' '}
                <span className="quiet small">
                  {[said(node.role), leads && said('Leader'), ...(member?.addresses ?? [])]
                    .filter(Boolean)
                    .join(' · ')}
                </span>
              </span>
              <NodeHealth node={node} silent={silent} />
            </li>
          )
        })}
      </ul>
    </Panel>
  )
}

const RENEWED = 3000

function Decisions({ cluster, silent }: { cluster: Cluster; silent: boolean }) {
  const { t, said, duration } = useWords()
  const first = [...cluster.groups.keys()][0] ?? '' // only the cluster's own part counts
  const status = useQuery({
    queryKey: ['status', cluster.id],
    queryFn: () => ask(Status.method.get, { group: first }, cluster.id),
    refetchInterval: RENEWED,
    enabled: !silent,
    retry: false,
  }).data
  const view = cluster.view
  const commits = status?.cluster?.commits
  const versions = [
    ...new Set([...cluster.nodes.values()].map((node) => node.version).filter(Boolean)),
  ].sort()
  return (
    <Panel title={t('cluster.decisions')}>
      <Facts
        of={[
          [t('cluster.leader'), view?.leader || t('cluster.nobody')],
          [t('cluster.quorum'), t(view?.quorum ? 'cluster.yes' : 'cluster.no')],
          [t('cluster.voters'), view?.voters],
          [t('cluster.policy'), view?.policy && said(view.policy)],
          [t('cluster.profile'), view?.profile],
          [t('cluster.bound'), view?.failoverBound && duration(view.failoverBound)],
          [
            t('cluster.writes'),
            commits?.median &&
              t('cluster.latency', {
                median: duration(commits.median),
                p99: duration(commits.p99 ?? commits.median),
              }),
          ],
          [t('cluster.term'), view && String(view.term)],
          [
            t('node.version'),
            versions.length > 1 ? <b className="warn">{versions.join(', ')}</b> : versions[0],
          ],
        ]}
      />
    </Panel>
  )
}
