import { Link } from 'wouter'
import type { GroupNews } from '../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../i18n/format'
import { useCourse } from '../state/liveStore'
import type { Cluster } from '../state/snapshot'
import { toNode } from '../state/url'
import { Networks } from './InterfaceList'
import classes from './NodeCard.module.css'
import { NodeHealth } from './NodeHealth'
import { Role } from './RoleBadge'
import { Spark } from './Sparkline'

/** One node as its group sees it: role, health, load, networks. */
export function NodeCard({ cluster, name, group }: { cluster: Cluster; name: string; group: GroupNews }) {
  const { t, said } = useWords()
  const node = cluster.nodes.get(name)
  const role = group.view?.heldBy === name ? 'Active' : (group.view?.nodes[name] ?? '')
  const hindered = group.view?.hindered[name]
  const copies = Object.entries(group.replication).filter(([key]) => key.endsWith(`/${name}`))
  return (
    <section className={classes.card} data-active={role === 'Active' || undefined} aria-label={name}>
      <header className="row apart">
        <Link href={toNode(cluster.id, name)} className={`name ${classes.name}`}>
          {name}
        </Link>
        {node && <NodeHealth node={node} />}
      </header>
      <div className="row apart">
        <Role role={role || t('role.none')} />
        {role === 'Active' && <span className={classes.address}>{group.addresses.join(', ')}</span>}
      </div>
      {(hindered || node?.message) && <p className="warn small">{said(hindered || node?.message || '')}</p>}
      {copies.map(([key, state]) => (
        <p key={key} className="small">
          {key.slice(0, -name.length - 1)}: <b>{said(state)}</b>
        </p>
      ))}
      <Course cluster={cluster.id} node={name} />
      {node && <Networks node={node} />}
    </section>
  )
}

function Course({ cluster, node }: { cluster: string; node: string }) {
  const { t, percent } = useWords()
  const course = useCourse(cluster, node)
  if (!course) return null
  return (
    <div className={classes.loads}>
      {(['cpu', 'memory'] as const).map((of) => (
        <div key={of}>
          <div className="row apart small">
            <span className="quiet">{t(`word.${of}`)}</span>
            <b>{percent(course[of].at(-1) ?? 0)}</b>
          </div>
          <Spark values={course[of]} height={36} />
        </div>
      ))}
    </div>
  )
}
