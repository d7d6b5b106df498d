import { Link } from 'wouter'
import { Act } from '../components/ActionMenu'
import { OnANode } from '../components/AdminCommands'
import { Events, joined } from '../components/EventList'
import { Charts } from '../components/history/MetricCharts'
import { Networks } from '../components/InterfaceList'
import { NodeHealth } from '../components/NodeHealth'
import { Missing } from '../components/NotFound'
import { Head } from '../components/PageHeader'
import { Facts, Panel } from '../components/Panel'
import { Role } from '../components/RoleBadge'
import type { NodeView } from '../generated/hasys/v1/api_pb'
import { useWords } from '../i18n/format'
import { nodeOffers } from '../state/actions'
import { usePicture } from '../state/liveStore'
import { useRights } from '../state/permissions'
import { type Cluster, isSilent } from '../state/snapshot'
import { toGroup } from '../state/url'
import classes from './Node.module.css'

export default function NodePage({ cluster: id, node: name }: { cluster: string; node: string }) {
  const picture = usePicture()
  const cluster = picture.clusters.get(id)
  const node = cluster?.nodes.get(name)
  if (!picture.time) return null
  if (!cluster || !node) return <Missing what={name} />
  return <Shown cluster={cluster} node={node} silent={isSilent(cluster)} />
}

function Shown({ cluster, node, silent }: { cluster: Cluster; node: NodeView; silent: boolean }) {
  const { t, said } = useWords()
  const rights = useRights(cluster.id)
  const groups = [...cluster.groups.values()].flatMap(({ view }) =>
    view && node.name in view.nodes ? [view] : [],
  )
  const runs = groups.filter((view) => view.active === node.name).map((view) => view.name)
  const events = joined(
    cluster.events.filter((event) => event.node === node.name || event.regarding?.name === node.name),
  )
  const text = [node.message, node.guard?.message].filter(Boolean).map((one) => said(one ?? ''))
  return (
    <div className={`stack ${silent ? 'stale' : ''}`}>
      <Head
        cluster={cluster}
        title={node.name}
        state={<NodeHealth node={node} silent={silent} />}
        actions={
          !silent &&
          cluster.view?.quorum && <Act cluster={cluster} offers={nodeOffers(node)} rights={rights} />
        }
      />
      <p style={{ fontSize: '1.0625rem', maxWidth: '75ch' }}>
        {node.role === 'Witness'
          ? t('node.witness', { node: node.name })
          : runs.length
            ? t('node.runs', { node: node.name, count: runs.length, groups: runs.sort().join(', ') })
            : t('node.idle', { node: node.name })}{' '}
        {text.length > 0 && <b className="warn">{text.join('; ')}</b>}
      </p>
      <Charts cluster={cluster.id} node={node.name} />
      <div className="tiles">
        {node.role !== 'Witness' && (
          <Panel title={t('node.groups')}>
            <ul className={classes.groups}>
              {groups.map((view) => (
                <li key={view.name}>
                  <Link href={toGroup(cluster.id, view.name)} className="name">
                    {view.name}
                  </Link>
                  <Role role={view.nodes[node.name] ?? ''} />
                </li>
              ))}
            </ul>
          </Panel>
        )}
        <Protection node={node} />
        <Machine node={node} />
        <Own node={node} />
        <OnANode
          commands={{
            log: `hasys logs ${node.name} -f`,
            run: `hasys run ${node.name} -- df -h`,
            replace: `hasys member replace ${node.name} n4 --address 192.0.2.14`,
            remove: `hasys member remove ${node.name}`,
          }}
        />
      </div>
      <Panel title={t('group.events')} flush>
        <Events events={events} />
      </Panel>
    </div>
  )
}

function Protection({ node }: { node: NodeView }) {
  const { t, said } = useWords()
  if (node.role === 'Witness') return null
  const watchdog = node.guard?.watchdog
  return (
    <Panel title={t('node.protection')}>
      <Facts
        of={[
          [
            t('node.lease'),
            node.lease?.valid ? t('node.valid') : <b className="warn">{t('node.noLease')}</b>,
          ],
          [
            t('node.guard'),
            node.guard?.armed ? t('node.armed') : <b className="warn">{t('node.unarmed')}</b>,
          ],
          [t('node.watchdog'), watchdog && watchdog !== 'none' ? watchdog : t('node.noWatchdog')],
          [t('node.networks'), <Networks key="networks" node={node} />],
          [t('node.says'), said(node.guard?.message ?? '')],
        ]}
      />
    </Panel>
  )
}

function Machine({ node }: { node: NodeView }) {
  const { t, said, number, bytes, duration } = useWords()
  const host = node.figures?.host
  return (
    <Panel title={t('node.machine')}>
      <Facts
        of={[
          [t('nodes.role'), said(node.role)],
          [t('node.model'), host?.model],
          [t('node.system'), [host?.os, host?.kernel].filter(Boolean).join(', ')],
          [t('node.processor'), host?.processor && `${host.processors} × ${host.processor}`],
          [t('word.memory'), host?.memory ? bytes(Number(host.memory)) : ''],
          [t('node.processes'), node.figures && number(node.figures.processes)],
          [t('node.up'), host?.uptime && duration(host.uptime)],
          [t('node.addresses'), Object.keys(node.figures?.addresses ?? {}).join(', ')],
          [t('node.version'), node.version],
        ]}
      />
    </Panel>
  )
}

function Own({ node }: { node: NodeView }) {
  const { t, bytes, duration } = useWords()
  const own = node.figures?.own ?? []
  if (!own.length) return null
  return (
    <Panel title={t('node.own')}>
      <Facts
        of={own.map((process) => [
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
