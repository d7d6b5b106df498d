// Pure functions that determine where a monitor runs and what its failure causes.
import {
  MonitorRestart_Then,
  type MonitorSpec,
  MonitorSpec_Action,
  MonitorSpec_Where,
  ServiceMonitor_Do,
} from '../generated/hasys/v1/monitors_pb'

/**
 * Return the nodes on which a monitor runs while `active` holds the group. Return all of `nodes` if none of
 * them is active. This mirrors `looks_on` in hasys/api/schema/monitor_validation.py.
 */
export function getMonitorNodes(
  on: string | undefined,
  nodes: readonly string[],
  active: string,
): readonly string[] {
  if (on === 'All' || !nodes.includes(active)) return nodes
  return nodes.filter((node) => (node === active) === (on !== 'Standby'))
}

/** Return whether a failure on the Active moves the group at once, only after restarts, or never. */
export function getFailoverTrigger(spec?: MonitorSpec): 'atOnce' | 'afterRestarts' | 'never' {
  if (!spec || spec.on === MonitorSpec_Where.Standby) return 'never'
  const { service } = spec
  const choices = service
    ? [service.notStarted, service.crashed, service.hung, service.restarting]
    : [ServiceMonitor_Do.AsMonitor]
  const actions = choices.map((choice) =>
    choice === ServiceMonitor_Do.AsMonitor ? MonitorSpec_Action[spec.action] : ServiceMonitor_Do[choice],
  )
  if (actions.includes('Failover')) return 'atOnce'
  const endsInFailover = (spec.restart?.then ?? MonitorRestart_Then.Failover) === MonitorRestart_Then.Failover
  return actions.includes('Restart') && endsInFailover ? 'afterRestarts' : 'never'
}
