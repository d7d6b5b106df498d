// Pure functions that reduce the snapshot to the few alerts that the banner, the tab and the sound report.
import { timestampMs } from '@bufbuild/protobuf/wkt'
import type { GroupView } from '../generated/hasys/v1/api_pb'
import { findMassChange, getBackupProblems, isOverdue } from './backups'
import { type GroupRow, getGroupRowsByCluster, isPairWithoutLeader, isTakingOver } from './health'
import { type Cluster, isAccessDenied, isUnreachable, type Snapshot } from './snapshot'

/**
 * The kinds of alerts, worst first. `delay` is the time in milliseconds for which a problem must last before
 * it is shown, so that an election or a switchover raises no alert.
 */
const KINDS = {
  sites: { level: 'critical', delay: 0 },
  split: { level: 'critical', delay: 0 },
  diverged: { level: 'critical', delay: 0 },
  quorum: { level: 'critical', delay: 2000 },
  massChange: { level: 'critical', delay: 0 },
  down: { level: 'critical', delay: 2000 },
  unknown: { level: 'critical', delay: 2000 },
  unreachable: { level: 'critical', delay: 2000 },
  takeover: { level: 'warning', delay: 0 },
  moving: { level: 'warning', delay: 30_000 },
  degraded: { level: 'warning', delay: 5000 },
  alone: { level: 'warning', delay: 5000 },
  nodes: { level: 'warning', delay: 5000 },
  backup: { level: 'warning', delay: 5000 },
  failover: { level: 'notice', delay: 0 },
} as const
export type AlertKind = keyof typeof KINDS
const KIND_ORDER = Object.keys(KINDS)

/** How long the banner and the overview report a failover. */
export const FAILOVER_SHOWN_MS = 12 * 3_600_000

/** One kind of problem in one cluster, with all groups that have it. */
export interface Alert {
  readonly key: string
  readonly kind: AlertKind
  readonly level: (typeof KINDS)[AlertKind]['level']
  readonly cluster: Cluster
  readonly rows: readonly GroupRow[]
  /** True if users have acknowledged the problem of every affected group. */
  readonly acknowledged: boolean
}

/** Return the time of the group's last failover in milliseconds, or 0 if none is known. */
export function getFailoverTime(row: GroupRow): number {
  const time = row.details.lastFailover?.time
  return time ? timestampMs(time) : 0
}

export function getActiveNodes(view: GroupView): string[] {
  return Object.keys(view.nodes)
    .filter((node) => view.nodes[node] === 'Active')
    .sort()
}

/** Return the nodes that give no sign of life. A competing node is `Lost` too, but it is running. */
export function getLostNodes(cluster: Cluster): string[] {
  return [...cluster.nodes.values()]
    .filter((node) => node.state === 'Lost' && node.name !== cluster.view?.rival)
    .map((node) => node.name)
}

/** Return the other nodes of a running group if all of them are lost, which fully explains the missing standby. */
export function getLostStandbys({ nodes }: Pick<Cluster, 'nodes'>, view: GroupView): string[] {
  const others = Object.keys({ ...view.nodes, ...view.hindered }).filter((node) => node !== view.active)
  return view.active && others.every((node) => nodes.get(node)?.state === 'Lost') ? others.sort() : []
}

/** Return whether the node may be one of the group's. Without a leader, only a group that is held names its nodes. */
function mayRunOn(view: GroupView, node: string): boolean {
  return node in view.nodes || node in view.hindered || !Object.keys(view.nodes).length
}

/** Return whether the alert is about running groups that lack nothing but their lost nodes. */
export function lacksOnlyStandbys({ kind, cluster, rows }: Alert): boolean {
  return kind === 'alone' && rows.every(({ view }) => getLostStandbys(cluster, view).length > 0)
}

/** Return the lost nodes that the alert concerns. */
export function getAffectedNodes({ kind, cluster, rows }: Alert): string[] {
  return getLostNodes(cluster).filter(
    (node) => kind === 'nodes' || kind === 'quorum' || rows.some(({ view }) => mayRunOn(view, node)),
  )
}

/** An alert, with the lesser alerts about the same lost nodes. */
export interface Incident {
  readonly alert: Alert
  readonly consequences: Alert[]
}

/** Combine the alerts so that a lost node makes one banner. The worst alert must come first. */
export function combineAlerts(alerts: readonly Alert[]): Incident[] {
  const incidents: Incident[] = []
  for (const alert of alerts) {
    const incident = incidents.find((candidate) => isConsequence(alert, candidate.alert))
    if (incident) incident.consequences.push(alert)
    else incidents.push({ alert, consequences: [] })
  }
  return incidents
}

function isConsequence(alert: Alert, leading: Alert): boolean {
  if (alert.cluster.id !== leading.cluster.id || leading.acknowledged) return false
  if (!['alone', 'failover'].includes(alert.kind)) return false
  if (!['down', 'takeover', 'alone', 'nodes'].includes(leading.kind)) return false
  const named = getAffectedNodes(leading)
  return alert.rows.every((row) => {
    const lost =
      alert.kind === 'alone'
        ? getLostStandbys(alert.cluster, row.view)
        : getAffectedNodes({ ...alert, rows: [row] })
    return lost.length > 0 && lost.every((node) => named.includes(node))
  })
}

/**
 * Return whether the group lacks a standby that it should have. A pause, a single node and the manual takeover of the
 * policy `safe` are intentional.
 */
function hasLostRedundancy(cluster: Cluster, { condition, view }: GroupRow): boolean {
  if (condition !== 'alone' || view.redundant || view.inMaintenance) return false
  if (view.divergedWrites.length && view.onlyDifferences) return false
  const hasStandby = Object.values(view.nodes).includes('Standby') && !Object.keys(view.hindered).length
  if (cluster.view?.policy === 'safe' && hasStandby) return false
  return Object.keys({ ...view.nodes, ...view.hindered }).length > 1
}

function getClusterAlerts(
  cluster: Cluster,
  rows: GroupRow[],
  failoversAfter: number,
  dismissed: Readonly<Record<string, number>>,
): Alert[] {
  const alerts: Alert[] = []
  const add = (kind: AlertKind, affected: GroupRow[] = []) => {
    const acknowledged = affected.length > 0 && affected.every((row) => row.acknowledged)
    alerts.push({
      key: `${cluster.id}/${kind}`,
      kind,
      level: KINDS[kind].level,
      cluster,
      rows: affected,
      // The acknowledgement of an earlier problem does not cover a danger to the data.
      acknowledged: acknowledged && !['split', 'diverged', 'failover', 'massChange', 'backup'].includes(kind),
    })
  }
  const addGroups = (kind: AlertKind, isAffected: (row: GroupRow) => boolean) => {
    const affected = rows.filter(isAffected)
    if (affected.length) add(kind, affected)
  }
  if (isUnreachable(cluster)) add('unreachable')
  if (isUnreachable(cluster) || isAccessDenied(cluster) || !cluster.view) return alerts
  if (cluster.view.rival) add('sites')
  addGroups('split', ({ view }) => !!view.heldBy && view.mode !== 'Farm' && getActiveNodes(view).length > 1)
  addGroups('diverged', ({ view }) => view.divergedWrites.length > 0)
  addGroups('massChange', (row) => findMassChange(row.view, dismissed[row.key]) !== undefined)
  if (!cluster.view.quorum && !isPairWithoutLeader(cluster)) {
    const expectedToRun = rows.filter((row) => row.condition !== 'stopped')
    add('quorum', expectedToRun)
    return alerts
  }
  addGroups('down', (row) => row.condition === 'failed')
  addGroups('unknown', (row) => row.condition === 'silent')
  const isStartingAlone = (view: GroupView) => isPairWithoutLeader(cluster) && view.phase === 'Starting'
  addGroups('takeover', ({ view }) => isTakingOver(view) || isStartingAlone(view))
  addGroups('moving', (row) => row.condition === 'moving' && !row.view.startsIn)
  addGroups('degraded', (row) => row.condition === 'degraded' && !row.acknowledged && !row.view.inMaintenance)
  addGroups('alone', (row) => !row.acknowledged && hasLostRedundancy(cluster, row))
  // The alerts of the groups name the lost nodes. This one is for a node that no group needs, like a witness.
  const isNeeded = (node: string) =>
    rows.some(({ view }) => !view.stopped && !view.redundant && mayRunOn(view, node))
  if (getLostNodes(cluster).some((node) => !isNeeded(node))) add('nodes')
  addGroups('backup', ({ view }) => isOverdue(view) || getBackupProblems(view).length > 0)
  addGroups('failover', (row) => row.condition !== 'stopped' && getFailoverTime(row) > failoversAfter)
  return alerts
}

/** Return the alerts of all clusters, worst first. `dismissed` comes from `useDismissals`. */
export function getAlerts(snapshot: Snapshot, dismissed: Readonly<Record<string, number>> = {}): Alert[] {
  const rowsByCluster = getGroupRowsByCluster(snapshot)
  const getRank = (alert: Alert) =>
    KIND_ORDER.indexOf(alert.acknowledged ? 'unreachable' : alert.kind) + Number(alert.acknowledged) / 2
  return [...snapshot.clusters.values()]
    .flatMap((cluster) =>
      getClusterAlerts(
        cluster,
        rowsByCluster.get(cluster.id) ?? [],
        Math.max(snapshot.time - FAILOVER_SHOWN_MS, dismissed[cluster.id] ?? 0),
        dismissed,
      ),
    )
    .sort((a, b) => getRank(a) - getRank(b) || a.cluster.name.localeCompare(b.cluster.name))
}

/** The time at which each current alert is due to be shown, by its key. */
export type DueTimes = ReadonlyMap<string, number>

/**
 * Return when each alert is due. Without `previous`, the page has just loaded and the age of the problems is
 * unknown, so they are due at once. A group that is merely starting is not a problem yet. The result of a takeover
 * replaces its announcement without a gap.
 */
export function updateDueTimes(previous: DueTimes | undefined, alerts: Alert[], now: number): DueTimes {
  return new Map(
    alerts.map(({ key, kind, cluster }) => [
      key,
      (kind === 'alone' ? previous?.get(`${cluster.id}/takeover`) : undefined) ??
        previous?.get(key) ??
        (previous || kind === 'moving' ? now + KINDS[kind].delay : 0),
    ]),
  )
}

/** Return one identifier for each problem that should sound the alarm, so that muting covers only these. */
export function getAlarmCauses(alerts: readonly Alert[]): string[] {
  return alerts
    .filter((alert) => alert.level === 'critical' && !alert.acknowledged)
    .flatMap(({ key, kind, rows }) =>
      kind === 'down' ? rows.filter((row) => !row.acknowledged).map((row) => `${key}/${row.name}`) : [key],
    )
}
