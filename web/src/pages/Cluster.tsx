import { Alert } from '@mantine/core'
import { useQuery } from '@tanstack/react-query'
import { lazy, useMemo } from 'react'
import { Link } from 'wouter'
import { rpc } from '../api/client'
import { ConfirmButton } from '../components/ConfirmButton'
import { Deferred } from '../components/Deferred'
import { EventList } from '../components/EventList'
import { Health } from '../components/Health'
import { Heartbeats } from '../components/Heartbeats'
import NoAccess from '../components/NoAccess'
import { NodeHealth } from '../components/NodeHealth'
import { NotFound } from '../components/NotFound'
import { PageHeader } from '../components/PageHeader'
import { Panel, PropertyList } from '../components/Panel'
import { QuorumAlert } from '../components/QuorumAlert'
import { RecentOperations } from '../components/RecentOperations'
import { SitesPanel } from '../components/recovery/SitesPanel'
import { ShellCommand } from '../components/ShellCommand'
import UnfinishedCommands from '../components/UnfinishedCommands'
import { Clusters } from '../generated/hasys/manager/v1/manager_pb'
import { Maintenance, Status } from '../generated/hasys/v1/api_pb'
import { useI18n } from '../i18n/format'
import { getClusterCondition, getGroupRows } from '../state/health'
import { useSnapshot } from '../state/liveStore'
import { useOutageEvents } from '../state/outageEvents'
import { usePermissions } from '../state/permissions'
import { insertByTime, mergeEvents } from '../state/recentEvents'
import { type Cluster, isAccessDenied, isUnreachable } from '../state/snapshot'
import { clusterSettingsPath, groupPath, nodePath } from '../state/url'
import { listVirtualNodes } from '../state/virtualNodes'
import { useVisitor } from '../state/visitor'
import classes from './Cluster.module.css'
import { ClusterHealth } from './Clusters'

const ClusterAdministration = lazy(() => import('./servers/ClusterAdministration'))
const PolicyChange = lazy(() => import('./servers/PolicyChange'))

export default function ClusterPage({ cluster: id }: { cluster: string }) {
  const snapshot = useSnapshot()
  const { t } = useI18n()
  const cluster = snapshot.clusters.get(id)
  const groups = useMemo(() => getGroupRows(snapshot).filter((row) => row.cluster.id === id), [snapshot, id])
  const { operate } = usePermissions(id)
  const outages = useOutageEvents(id)
  if (!snapshot.time) return null
  if (!cluster) return <NotFound name={id} />
  if (isAccessDenied(cluster)) return <AccessDenied cluster={cluster} />
  const unreachable = isUnreachable(cluster)
  const condition = getClusterCondition(cluster)
  return (
    <div className={`stack ${unreachable ? 'stale' : ''}`}>
      <PageHeader
        title={cluster.name}
        state={<ClusterHealth cluster={cluster} condition={condition} />}
        actions={
          <div className="row">
            {!unreachable && (
              <Link href={clusterSettingsPath(id)} className="link">
                {t('settings.open')}
              </Link>
            )}
            <RemoveClusterButton cluster={cluster} />
          </div>
        }
      />
      <LeaderSummary cluster={cluster} />
      <UnfinishedCommands cluster={cluster} />
      {!unreachable && <SitesPanel cluster={cluster} />}
      {!unreachable && cluster.view?.lastNode && <Alert color="yellow">{cluster.view.lastNode}</Alert>}
      {cluster.view?.policyChange && (
        <Deferred>
          <PolicyChange cluster={cluster} />
        </Deferred>
      )}
      <div className="tiles">
        <Panel title={t('cluster.groups')}>
          <ul className={classes.list}>
            {groups.map((row) => (
              <li key={row.key}>
                <span className="one-line">
                  <Link href={groupPath(id, row.name)} className="name">
                    {row.displayName}
                  </Link>{' '}
                  <span className="quiet">{row.view.active}</span>
                </span>
                <Health condition={row.condition} />
              </li>
            ))}
          </ul>
          {!groups.length && <p className="quiet small">{t('overview.none')}</p>}
        </Panel>
        <MembersPanel cluster={cluster} unreachable={unreachable} />
        <ConsensusPanel cluster={cluster} unreachable={unreachable} />
        {cluster.view?.quorum && !unreachable && <Heartbeats cluster={cluster} />}
      </div>
      {operate && !unreachable && (
        <Deferred>
          <ClusterAdministration cluster={cluster} />
        </Deferred>
      )}
      <RecentOperations cluster={cluster} unreachable={unreachable} />
      <Panel title={t('group.events')} flush>
        <EventList events={insertByTime(mergeEvents(cluster.events), outages)} limit={20} />
      </Panel>
    </div>
  )
}

/** Let administrators of the manager remove a cluster, even one that no longer exists. */
function RemoveClusterButton({ cluster }: { cluster: Cluster }) {
  const { t } = useI18n()
  const { administrator } = useVisitor()
  if (!administrator) return null
  const removeCluster = () => rpc(Clusters.method.remove, { id: cluster.id })
  return (
    <ConfirmButton title={t('clusters.remove')} confirmationText={cluster.name} onConfirm={removeCluster}>
      <div>
        <p>{t('clusters.removeHint')}</p>
        <ShellCommand text={`hasys manager revoke ${cluster.manager || 'NAME'}`} />
      </div>
    </ConfirmButton>
  )
}

/** Show the leader of the cluster, or an alert if there is no quorum. */
function LeaderSummary({ cluster }: { cluster: Cluster }) {
  const { t } = useI18n()
  const view = cluster.view
  if (!view?.quorum || view.rival) return <QuorumAlert cluster={cluster} />
  return (
    <p style={{ fontSize: '1.0625rem', maxWidth: '75ch' }}>
      {t('cluster.leads', { leader: view.leader, count: view.voters })}
    </p>
  )
}

/** Render the page for a user who has no role in the cluster. */
function AccessDenied({ cluster }: { cluster: Cluster }) {
  return (
    <div className="stack" style={{ maxWidth: 640 }}>
      <PageHeader
        title={cluster.name}
        state={<ClusterHealth cluster={cluster} condition="stopped" />}
        actions={<RemoveClusterButton cluster={cluster} />}
      />
      <NoAccess cluster={cluster} />
    </div>
  )
}

function MembersPanel({ cluster, unreachable }: { cluster: Cluster; unreachable: boolean }) {
  const { t, translateLabel } = useI18n()
  const members = useQuery({
    queryKey: ['members', cluster.id, cluster.view?.leader, cluster.nodes.size],
    queryFn: () => rpc(Maintenance.method.listMembers, {}, cluster.id),
    enabled: !unreachable,
  }).data?.members
  return (
    <Panel title={t('cluster.members')}>
      <ul className={classes.list}>
        {[...cluster.nodes.values()].map((node) => {
          const member = members?.find((candidate) => candidate.name === node.name)
          const isLeader = cluster.view?.leader === node.name
          return (
            <li key={node.name}>
              <span>
                <Link href={nodePath(cluster.id, node.name)} className="name">
                  {node.name}
                </Link>{' '}
                <span className="quiet small">
                  {[
                    translateLabel(node.role),
                    isLeader && translateLabel('Leader'),
                    ...(member?.addresses ?? []),
                  ]
                    .filter(Boolean)
                    .join(' · ')}
                </span>
              </span>
              <NodeHealth node={node} unreachable={unreachable} />
            </li>
          )
        })}
      </ul>
    </Panel>
  )
}

const REFETCH_INTERVAL_MS = 3000

/** The text of the assumption under which each two-node policy, or kind of arbiter, prevents a split brain. */
const ASSUMPTIONS = new Map([
  ['gateway', 'cluster.assumesGateway'],
  ['arbiter', 'cluster.assumesArbiter'],
  ['disk', 'cluster.assumesDisk'],
  ['nfs', 'cluster.assumesNfs'],
  ['smb', 'cluster.assumesSmb'],
  ['s3', 'cluster.assumesBucket'],
  ['alone-allowed', 'cluster.assumesLink'],
])

function ConsensusPanel({ cluster, unreachable }: { cluster: Cluster; unreachable: boolean }) {
  const { t, translateLabel, duration } = useI18n()
  const firstGroup = [...cluster.groups.keys()][0] ?? '' // Only the cluster part of the response is used.
  const status = useQuery({
    queryKey: ['status', cluster.id],
    queryFn: () => rpc(Status.method.get, { group: firstGroup }, cluster.id),
    refetchInterval: REFETCH_INTERVAL_MS,
    enabled: !unreachable,
    retry: false,
  }).data
  const view = cluster.view
  const assumption = ASSUMPTIONS.get(view?.arbiter ?? '') ?? ASSUMPTIONS.get(view?.policy ?? '')
  const virtualNodes = view?.policy === 'gateway' ? listVirtualNodes(cluster) : ''
  const commits = status?.cluster?.commits
  const versions = [
    ...new Set([...cluster.nodes.values()].map((node) => node.version).filter(Boolean)),
  ].sort()
  return (
    <Panel title={t('cluster.consensus')}>
      <PropertyList
        items={[
          [t('cluster.leader'), view?.leader || t('cluster.noLeader')],
          [t('cluster.quorum'), t(view?.quorum ? 'cluster.yes' : 'cluster.no')],
          [t('cluster.voters'), view?.voters],
          [t('cluster.policy'), view?.policy && translateLabel(view.policy)],
          [t('cluster.assumption'), assumption && t(assumption)],
          [t('policy.risk'), virtualNodes && t('policy.virtualRisk', { names: virtualNodes })],
          [t('cluster.profile'), view?.profile],
          [t('cluster.detectionTime'), view?.detectionTime && duration(view.detectionTime)],
          [
            t('cluster.detection'),
            view?.detection?.interval && `${duration(view.detection.interval)} × ${view.detection.misses}`,
          ],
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
