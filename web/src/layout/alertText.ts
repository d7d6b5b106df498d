// The sentences of an alert: what has happened, why, and what to do next.
import { durationMs } from '@bufbuild/protobuf/wkt'
import type { GroupView } from '../generated/hasys/v1/api_pb'
import type { useI18n } from '../i18n/format'
import {
  type Alert,
  getActiveNodes,
  getAffectedNodes,
  getFailoverTime,
  getLostStandbys,
  lacksOnlyStandbys,
} from '../state/alerts'
import { getBackupProblems } from '../state/backups'
import { type GroupRow, isFailingOver, isResyncing } from '../state/health'
import { getUnreadyNodes, needsRecovery } from '../state/recovery'

type I18n = Pick<ReturnType<typeof useI18n>, 't' | 'time' | 'ago' | 'duration' | 'translateLabel'>

const MAX_NAMES = 5

function listNames(names: readonly string[], { t }: I18n): string {
  const shown = names.slice(0, MAX_NAMES).join(', ')
  return names.length > MAX_NAMES
    ? t('alert.andMore', { names: shown, number: names.length - MAX_NAMES })
    : shown
}

const getNames = (rows: readonly GroupRow[]) => rows.map((row) => row.displayName)

export const getLastFailoverTime = (alert: Alert) => Math.max(0, ...alert.rows.map(getFailoverTime))

/** Return whether the alert is about the cluster as a whole. */
export const isClusterAlert = ({ kind }: Alert) => ['sites', 'quorum', 'unreachable', 'nodes'].includes(kind)

/** Return the headline. It names the lost nodes, which may be running behind a broken link. */
export function describeTitle(alert: Alert, now: number, i18n: I18n): string {
  const problem = describeProblem(alert, now, i18n)
  const lost = ['quorum', 'down', 'takeover', 'degraded', 'alone', 'nodes'].includes(alert.kind)
    ? getAffectedNodes(alert)
    : []
  if (!lost.length) return problem
  const names = listNames(lost, i18n)
  const time = lost.length === 1 ? i18n.time(alert.cluster.nodes.get(names)?.lostSince) : ''
  const nodes = time
    ? i18n.t('alert.nodeDownSince', { node: names, time })
    : i18n.t('alert.nodesDown', { count: lost.length, names })
  // A browser tab shows only the first words, so the worse news comes first.
  return alert.level === 'critical' ? `${problem}. ${nodes}` : `${nodes}. ${problem}`
}

/** Return what has become of a group after the loss of a node, or what is about to. */
function describeService({ view, displayName: group, condition }: GroupRow, { t, duration }: I18n): string {
  const { startsIn, failover, active } = view
  if (startsIn) {
    const time = duration(Math.max(1, Math.ceil(durationMs(startsIn) / 1000)) * 1000)
    return t('alert.startsIn', { group, node: view.typedReason?.nodes[0], time })
  }
  if (condition === 'moving')
    return isFailingOver(view)
      ? t('alert.failingOver', { group, node: failover?.node })
      : t('alert.starting', { group, node: active })
  return failover?.took && failover.node === active
    ? t('alert.runningAfterFailover', { group, node: active, time: duration(failover.took) })
    : t('alert.running', { group, node: active })
}

function describeProblem(alert: Alert, now: number, i18n: I18n): string {
  const { t, ago } = i18n
  const { kind, cluster, rows } = alert
  if (isClusterAlert(alert)) return t(`alert.${kind}`, { cluster: cluster.name })
  const only = rows.length === 1 ? rows[0] : undefined
  if (kind === 'takeover' && only) return describeService(only, i18n)
  if (kind === 'takeover' && !rows.some(({ view }) => isFailingOver(view)))
    return t('alert.startingMany', { count: rows.length })
  if (lacksOnlyStandbys(alert))
    return only
      ? `${describeService(only, i18n)}. ${t('alert.noStandby')}`
      : t('alert.noStandbyMany', { count: rows.length })
  const age = kind === 'failover' ? ago(now - getLastFailoverTime(alert)) || t('alert.justNow') : ''
  const key = kind === 'alone' && getAffectedNodes(alert).length ? 'aloneNow' : kind
  if (rows.length > 1) return t(`alert.${key}Many`, { count: rows.length, ago: age })
  return t(`alert.${key}`, {
    group: rows[0]?.displayName,
    node: rows[0]?.details.lastFailover?.node,
    ago: age,
  })
}

/** Return one line for an alert that is shown in the banner of its cause. */
export function describeConsequence(alert: Alert, now: number, i18n: I18n): string {
  const problem = describeProblem(alert, now, i18n)
  return alert.rows.length > 1 ? `${problem}: ${listNames(getNames(alert.rows), i18n)}` : problem
}

/** Return one sentence for each set of acknowledged writes that is out of service. */
export function describeDivergedWrites(view: GroupView, { t, time }: I18n): string[] {
  return view.divergedWrites.map(({ node, resources, since, found, commits }) => {
    const names = resources.join(', ')
    const what = commits
      ? t('alert.divergedCommits', { count: Number(commits), names })
      : t('alert.divergedFiles', { names })
    return t(since ? 'alert.divergedSince' : 'alert.divergedBefore', {
      what,
      node,
      time: time(since ?? found),
    })
  })
}

/** Return the cause, or an empty string if the headline has already named it. */
function getGroupCause({ kind, cluster }: Alert, { view, details }: GroupRow, i18n: I18n): string {
  if (kind === 'split') return i18n.t('alert.splitCause', { names: getActiveNodes(view).join(', ') })
  if (kind === 'diverged') return describeDivergedWrites(view, i18n).join(' ')
  if (kind === 'failover') return details.lastFailover?.cause ?? ''
  if (kind === 'massChange') return i18n.t('alert.massChangeCause')
  if (kind === 'backup') return getBackupProblems(view)[0] ?? i18n.t('data.overdue')
  if (kind === 'takeover') return ''
  if (kind === 'alone' && getLostStandbys(cluster, view).length) return view.heldBy ? view.reason : ''
  if (kind === 'alone') return view.alone || view.reason || i18n.t('failover.alone')
  return view.reason || i18n.translateLabel(view.phase)
}

/** Return one line for each distinct cause, the most common one first. */
export function describeCauses(alert: Alert, i18n: I18n): string[] {
  const { t, time } = i18n
  const { kind, cluster, rows } = alert
  if (kind === 'sites') return [t('alert.sitesCause', { node: cluster.view?.rival })]
  if (kind === 'unreachable')
    return [
      cluster.error,
      cluster.lastSeen ? t('alert.lastSeen', { time: time(cluster.lastSeen) }) : t('alert.neverSeen'),
    ].filter(Boolean)
  if (kind === 'nodes') return []
  if (kind === 'quorum') {
    const lists = {
      downGroups: getNames(rows.filter((row) => !row.view.heldBy)),
      servingGroups: getNames(rows.filter((row) => row.view.heldBy)),
    }
    const sentences = Object.entries(lists)
      .filter(([, names]) => names.length)
      .map(([key, names]) => t(`alert.${key}`, { names: listNames(names, i18n) }))
    return [sentences.join(' ')]
  }
  if (rows.length > 1 && (kind === 'takeover' || lacksOnlyStandbys(alert)))
    return [...rows]
      .sort((a, b) => Number(!a.view.failover) - Number(!b.view.failover))
      .map((row) => [describeService(row, i18n), getGroupCause(alert, row, i18n)].filter(Boolean).join(' — '))
  const rowsByCause = new Map<string, GroupRow[]>()
  for (const row of rows) {
    const cause = getGroupCause(alert, row, i18n)
    const sameCause = rowsByCause.get(cause)
    if (sameCause) sameCause.push(row)
    else rowsByCause.set(cause, [row])
  }
  return [...rowsByCause]
    .sort(([, a], [, b]) => b.length - a.length)
    .map(([cause, affected]) =>
      rows.length > 1 ? [listNames(getNames(affected), i18n), cause].filter(Boolean).join(' — ') : cause,
    )
    .filter(Boolean)
}

/** Return the recommended action, or an empty string if none is needed. */
export function describeNextStep(alert: Alert, i18n: I18n): string {
  const { kind, cluster, rows } = alert
  const { t } = i18n
  if (kind === 'failover' || kind === 'takeover') return ''
  const lost = getAffectedNodes(alert)
  const names = listNames(lost, i18n)
  const hasLeader = cluster.view?.quorum
  if ((kind === 'down' || kind === 'quorum') && getUnreadyNodes(cluster).length) return t('alert.waitNext')
  if (kind === 'down' && !hasLeader && rows.some(({ view }) => needsRecovery(cluster, view)))
    return t('alert.quorumNext')
  if (kind === 'down' && rows.some(({ view }) => view.phase === 'Failed'))
    return t(hasLeader ? 'alert.downNextRetry' : 'alert.downNextFix')
  if (kind === 'down' && !hasLeader) return names ? t('alert.powerOn', { names }) : t('alert.waitNext')
  if ((kind === 'down' || kind === 'alone') && names) {
    const hasSurvivor = rows.some(({ view }) =>
      Object.keys({ ...view.nodes, ...view.hindered }).some((node) => !lost.includes(node)),
    )
    return t(kind === 'down' && hasSurvivor ? 'alert.downNextLost' : 'alert.powerOn', { names })
  }
  if (kind === 'alone' && rows.every(({ view }) => isResyncing(view))) return t('alert.resyncNext')
  return t(`alert.${kind}Next`, { names })
}
