import Missing from '@tabler/icons-react/icons/IconAlertTriangle'
import Fine from '@tabler/icons-react/icons/IconCheck'
import type { GroupView } from '../generated/hasys/v1/api_pb'
import type { Group } from '../generated/hasys/v1/objects_pb'
import { useReasons } from '../i18n/failoverText'
import { useWords } from '../i18n/format'
import { survives, waitsForPeople } from '../state/health'
import type { Cluster } from '../state/snapshot'
import classes from './ProtectionChecklist.module.css'

/** What stands between a fault and the users of the service, point by point. */
export function Protection({ cluster, view, group }: { cluster: Cluster; view: GroupView; group?: Group }) {
  const { t, duration } = useWords()
  const reasons = useReasons()
  const node = cluster.nodes.get(view.active)
  const gates = group?.spec?.failover?.gates ?? []
  const closed = gates.filter((gate) =>
    view.monitors.some((one) => one.name === gate && one.state === 'Failed'),
  )
  const watching = view.monitors.filter((one) => /Failover/.test(one.action)).length
  const bound = view.failoverBound ? duration(view.failoverBound) : ''
  const points: [boolean, string][] = [
    [cluster.view?.quorum ?? false, t(cluster.view?.quorum ? 'protection.quorum' : 'protection.noQuorum')],
    [survives(view), survives(view) ? reasons.survived(view) : reasons.why(view)],
    [
      !waitsForPeople(view),
      waitsForPeople(view)
        ? t('protection.byHand')
        : bound
          ? t('protection.within', { time: bound })
          : t('protection.auto'),
    ],
  ]
  if (node) {
    points.push(
      [
        node.lease?.valid ?? false,
        t(node.lease?.valid ? 'protection.lease' : 'protection.noLease', { node: node.name }),
      ],
      [
        node.guard?.armed ?? false,
        t(node.guard?.armed ? 'protection.guard' : 'protection.noGuard', { node: node.name }),
      ],
    )
    const watchdog = node.guard?.watchdog
    const has = Boolean(watchdog && watchdog !== 'none')
    points.push([has, has ? t('protection.watchdog', { watchdog }) : t('protection.noWatchdog')])
  }
  if (gates.length)
    points.push([
      !closed.length,
      t(closed.length ? 'protection.closed' : 'protection.gates', {
        names: (closed.length ? closed : gates).join(', '),
      }),
    ])
  const needs = group?.spec?.needs ?? []
  const missing = group?.status?.waits ?? ''
  if (needs.length)
    points.push([
      !missing,
      t(missing ? 'protection.lacks' : 'protection.needs', { names: missing || needs.join(', ') }),
    ])
  points.push([
    watching > 0,
    t(watching ? 'protection.monitors' : 'protection.noMonitors', { count: watching }),
  ])
  return (
    <ul className={classes.all}>
      {points.map(([fine, text]) => (
        <li key={text} data-health={fine ? 'well' : 'alone'}>
          {fine ? (
            <Fine size={16} color="var(--health)" aria-hidden />
          ) : (
            <Missing size={16} color="var(--health)" aria-hidden />
          )}
          {text}
        </li>
      ))}
    </ul>
  )
}
