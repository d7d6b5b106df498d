import { Link } from 'wouter'
import type { GroupNews } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'
import { useLoadSeries } from '../state/liveStore'
import type { Cluster } from '../state/snapshot'
import { nodePath } from '../state/url'
import { InterfaceList } from './InterfaceList'
import classes from './NodeCard.module.css'
import { NodeHealth } from './NodeHealth'
import { RoleBadge } from './RoleBadge'
import { Sparkline } from './Sparkline'

/** Show a node in the context of one group: its role, health, load and networks. */
export function NodeCard({ cluster, name, group }: { cluster: Cluster; name: string; group: GroupNews }) {
  const { t } = useI18n()
  const node = cluster.nodes.get(name)
  const role = group.view?.heldBy === name ? 'Active' : (group.view?.nodes[name] ?? '')
  const obstacle = group.view?.hindered[name]
  const replicas = Object.entries(group.replication).filter(([key]) => key.endsWith(`/${name}`))
  return (
    <section className={classes.card} data-active={role === 'Active' || undefined} aria-label={name}>
      <header className="row apart">
        <Link href={nodePath(cluster.id, name)} className={`name ${classes.name}`}>
          {name}
        </Link>
        {node && <NodeHealth node={node} />}
      </header>
      <div className="row apart">
        <RoleBadge role={role || t('role.none')} />
        {role === 'Active' && <span className={classes.address}>{group.addresses.join(', ')}</span>}
      </div>
      {(obstacle || node?.message) && <p className="warn small">{obstacle || node?.message}</p>}
      {replicas.map(([key, state]) => (
        <p key={key} className="small">
          {key.slice(0, -name.length - 1)}: <b>{state}</b>
        </p>
      ))}
      <LoadSparklines cluster={cluster.id} node={name} />
      {node && <InterfaceList node={node} />}
    </section>
  )
}

function LoadSparklines({ cluster, node }: { cluster: string; node: string }) {
  const { t, percent } = useI18n()
  const series = useLoadSeries(cluster, node)
  if (!series) return null
  return (
    <div className={classes.loads}>
      {(['cpu', 'memory'] as const).map((metric) => (
        <div key={metric}>
          <div className="row apart small">
            <span className="quiet">{t(`common.${metric}`)}</span>
            <b>{percent(series[metric].at(-1) ?? 0)}</b>
          </div>
          <Sparkline values={series[metric]} height={36} />
        </div>
      ))}
    </div>
  )
}
