import { lazy } from 'react'
import { Link } from 'wouter'
import { ActionMenu } from '../components/ActionMenu'
import { Deferred } from '../components/Deferred'
import { EventList } from '../components/EventList'
import { GroupName } from '../components/GroupName'
import { MetricCharts } from '../components/history/MetricCharts'
import { InterfaceList } from '../components/InterfaceList'
import { NodeHealth } from '../components/NodeHealth'
import { NotFound } from '../components/NotFound'
import { PageHeader } from '../components/PageHeader'
import { Panel, PropertyList } from '../components/Panel'
import { RoleBadge } from '../components/RoleBadge'
import { QuarantinePanel } from '../components/recovery/Quarantine'
import type { NodeView } from '../generated/hasys/v1/api_pb'
import { useI18n } from '../i18n/format'
import { getNodeActions } from '../state/actions'
import { displayName } from '../state/displayName'
import { useSnapshot } from '../state/liveStore'
import { usePermissions } from '../state/permissions'
import { mergeEvents } from '../state/recentEvents'
import { hasPendingStart } from '../state/recovery'
import { isNodeRunning } from '../state/servers'
import { type Cluster, isUnreachable } from '../state/snapshot'
import { groupPath } from '../state/url'
import classes from './Node.module.css'

const NodeAdministration = lazy(() => import('./servers/NodeAdministration'))

export default function NodePage({ cluster: id, node: name }: { cluster: string; node: string }) {
  const snapshot = useSnapshot()
  const cluster = snapshot.clusters.get(id)
  const node = cluster?.nodes.get(name)
  if (!snapshot.time) return null
  if (!cluster || !node) return <NotFound name={name} />
  return <NodeContent cluster={cluster} node={node} unreachable={isUnreachable(cluster)} />
}

function NodeContent({
  cluster,
  node,
  unreachable,
}: {
  cluster: Cluster
  node: NodeView
  unreachable: boolean
}) {
  const { t } = useI18n()
  const permissions = usePermissions(cluster.id)
  const groups = [...cluster.groups.values()].flatMap(({ view }) =>
    view && node.name in view.nodes ? [view] : [],
  )
  const activeGroups = groups
    .filter((view) => view.active === node.name)
    .map((view) => displayName(view.name, view.labels))
  const events = mergeEvents(
    cluster.events.filter((event) => event.node === node.name || event.regarding?.name === node.name),
  )
  const maintenance = node.maintenance && t('node.maintenance', { cause: node.maintenance })
  // The message of a lost node advises its replacement, which nobody should begin during a takeover.
  const isTakenOver = node.state === 'Lost' && hasPendingStart(cluster)
  const warnings = [maintenance, isTakenOver ? '' : node.message, node.guard?.message].filter(Boolean)
  // For a node that is down, its replacement or removal is the likely next step, so the panel comes first.
  const administration = permissions.operate && !unreachable && !isTakenOver && (
    <Deferred>
      <NodeAdministration cluster={cluster} node={node} />
    </Deferred>
  )
  return (
    <div className={`stack ${unreachable ? 'stale' : ''}`}>
      <PageHeader
        cluster={cluster}
        title={node.name}
        state={<NodeHealth node={node} unreachable={unreachable} />}
        actions={
          !unreachable &&
          cluster.view?.quorum && (
            <ActionMenu cluster={cluster} actions={getNodeActions(node)} permissions={permissions} />
          )
        }
      />
      <p style={{ fontSize: '1.0625rem', maxWidth: '75ch' }}>
        {node.role === 'Witness'
          ? t('node.witness', { node: node.name })
          : activeGroups.length
            ? t('node.runs', {
                node: node.name,
                count: activeGroups.length,
                groups: activeGroups.sort().join(', '),
              })
            : t('node.idle', { node: node.name })}
      </p>
      {warnings.map((warning) => (
        <p key={warning} className="warn">
          <b>
            {node.name}: {warning}
          </b>
        </p>
      ))}
      {!isNodeRunning(node) && administration}
      <MetricCharts cluster={cluster.id} node={node.name} />
      <div className="tiles">
        {node.role !== 'Witness' && (
          <Panel title={t('node.groups')}>
            <ul className={classes.groups}>
              {groups.map((view) => (
                <li key={view.name}>
                  <Link href={groupPath(cluster.id, view.name)} className="name">
                    <GroupName cluster={cluster.id} group={view.name} />
                  </Link>
                  <RoleBadge role={view.nodes[node.name] ?? ''} />
                </li>
              ))}
            </ul>
          </Panel>
        )}
        <ProtectionPanel node={node} hasLeader={Boolean(cluster.view?.quorum)} />
        <MachinePanel node={node} />
        <ProcessesPanel node={node} />
      </div>
      <QuarantinePanel cluster={cluster} node={node.name} />
      {isNodeRunning(node) && administration}
      <Panel title={t('group.events')} flush>
        <EventList events={events} />
      </Panel>
    </div>
  )
}

/** Only a leader grants leases, so the lack of one says nothing while there is no leader. */
function ProtectionPanel({ node, hasLeader }: { node: NodeView; hasLeader: boolean }) {
  const { t } = useI18n()
  if (node.role === 'Witness') return null
  const watchdog = node.guard?.watchdog
  return (
    <Panel title={t('node.protection')}>
      <PropertyList
        items={[
          [
            t('node.lease'),
            hasLeader && (node.lease?.valid ? t('node.valid') : <b className="warn">{t('node.noLease')}</b>),
          ],
          [
            t('node.guard'),
            node.guard?.armed ? t('node.armed') : <b className="warn">{t('node.unarmed')}</b>,
          ],
          [
            t('node.watchdog'),
            watchdog && watchdog !== 'none'
              ? watchdog.replace(/^unknown$/, t('overview.unknown'))
              : t('node.noWatchdog'),
          ],
          [t('node.networks'), <InterfaceList key="networks" node={node} />],
          [t('node.message'), node.guard?.message ?? ''],
        ]}
      />
    </Panel>
  )
}

function MachinePanel({ node }: { node: NodeView }) {
  const { t, translateLabel, number, bytes, duration } = useI18n()
  const host = node.figures?.host
  return (
    <Panel title={t('node.machine')}>
      <PropertyList
        items={[
          [t('nodes.role'), translateLabel(node.role)],
          [t('node.model'), host?.model.replace(/^unknown$/, t('overview.unknown'))],
          [t('node.system'), [host?.os, host?.kernel].filter(Boolean).join(', ')],
          [t('node.processor'), host?.processor && `${host.processors} × ${host.processor}`],
          [t('common.memory'), host?.memory ? bytes(Number(host.memory)) : ''],
          [t('node.processes'), node.figures && number(node.figures.processes)],
          [t('node.up'), host?.uptime && duration(host.uptime)],
          [t('node.addresses'), Object.keys(node.figures?.addresses ?? {}).join(', ')],
          [t('node.version'), node.version],
        ]}
      />
    </Panel>
  )
}

function ProcessesPanel({ node }: { node: NodeView }) {
  const { t, bytes, duration } = useI18n()
  const processes = node.figures?.own ?? []
  if (!processes.length) return null
  return (
    <Panel title={t('node.hasysProcesses')}>
      <PropertyList
        items={processes.map((process) => [
          process.role,
          process.pid ? (
            [
              process.uptime && t('node.upFor', { time: duration(process.uptime) }),
              bytes(Number(process.memory)),
              process.restarts && t('step.restarts', { count: process.restarts }),
            ]
              .filter(Boolean)
              .join(' · ')
          ) : (
            <b className="warn">{t('node.notRunning')}</b>
          ),
        ])}
      />
    </Panel>
  )
}
