import IconAlertTriangle from '@tabler/icons-react/icons/IconAlertTriangle'
import IconCheck from '@tabler/icons-react/icons/IconCheck'
import type { GroupView } from '../generated/hasys/v1/api_pb'
import { hasLongBound, useFailoverText } from '../i18n/failoverText'
import { useI18n } from '../i18n/format'
import { canFailOver, isAutoFailoverOff } from '../state/health'
import { getFailoverTrigger } from '../state/monitors'
import type { GroupObjects } from '../state/objects'
import type { Cluster } from '../state/snapshot'
import classes from './ProtectionChecklist.module.css'

/** List the mechanisms that protect the service's users from a fault, and whether each is in effect. */
export function ProtectionChecklist({
  cluster,
  view,
  stored,
}: {
  cluster: Cluster
  view: GroupView
  stored?: GroupObjects
}) {
  const { t, duration } = useI18n()
  const failoverText = useFailoverText()
  const group = stored?.group
  const node = cluster.nodes.get(view.active)
  const gates = group?.spec?.failover?.gates ?? []
  const closedGates = gates.filter((gate) =>
    view.monitors.some((monitor) => monitor.name === gate && monitor.state === 'Failed'),
  )
  const bound = view.failoverBound ? duration(view.failoverBound) : ''
  const checks: [boolean, string][] = [
    [
      canFailOver(view),
      canFailOver(view)
        ? failoverText.describeFailover(cluster.id, view)
        : failoverText.describeRisk(cluster.id, view),
    ],
  ]
  if (isAutoFailoverOff(view)) checks.push([false, t('protection.manual')])
  else if (!canFailOver(view)) checks.push([false, t('protection.unavailable')])
  else if (!bound) checks.push([true, t('protection.auto')])
  else checks.push([true, t(hasLongBound(view) ? 'protection.limit' : 'protection.within', { time: bound })])
  if (node) {
    const [hasLease, isArmed] = [node.lease?.valid ?? false, node.guard?.armed ?? false]
    // Only a leader grants leases. Without one, a node serves by its policy or by an override.
    if (cluster.view?.quorum)
      checks.push([hasLease, t(hasLease ? 'protection.lease' : 'protection.noLease', { node: node.name })])
    if (cluster.view?.quorum || !isArmed)
      checks.push([isArmed, t(isArmed ? 'protection.guard' : 'protection.noGuard', { node: node.name })])
    const watchdog = node.guard?.watchdog
    const hasWatchdog = Boolean(watchdog && watchdog !== 'none')
    checks.push([
      hasWatchdog,
      hasWatchdog ? t('protection.watchdog', { watchdog }) : t('protection.noWatchdog'),
    ])
  }
  if (gates.length)
    checks.push([
      !closedGates.length,
      t(closedGates.length ? 'protection.preconditionsFailed' : 'protection.preconditionsMet', {
        names: (closedGates.length ? closedGates : gates).join(', '),
      }),
    ])
  const needs = group?.spec?.needs ?? []
  const missing = group?.status?.waits ?? ''
  if (needs.length)
    checks.push([
      !missing,
      t(missing ? 'protection.missingDependencies' : 'protection.needs', {
        names: missing || needs.join(', '),
      }),
    ])
  // The status has a row for each node that runs a monitor, and does not say what follows a restart.
  if (stored) {
    const triggers = stored.monitors.map((monitor) => getFailoverTrigger(monitor.spec))
    const atOnce = triggers.filter((trigger) => trigger === 'atOnce').length
    const afterRestarts = triggers.filter((trigger) => trigger === 'afterRestarts').length
    if (atOnce) checks.push([canFailOver(view), t('protection.monitors', { count: atOnce })])
    if (afterRestarts)
      checks.push([canFailOver(view), t('protection.restartMonitors', { count: afterRestarts })])
    if (!atOnce && !afterRestarts) checks.push([false, t('protection.noMonitors')])
  }
  return (
    <ul className={classes.all}>
      {checks.map(([passed, text]) => (
        <li key={text} data-health={passed ? 'well' : 'alone'}>
          {passed ? (
            <IconCheck size={16} color="var(--health)" aria-hidden />
          ) : (
            <IconAlertTriangle size={16} color="var(--health)" aria-hidden />
          )}
          {text}
        </li>
      ))}
    </ul>
  )
}
