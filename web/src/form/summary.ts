// Plain-language summaries of settings, such as "if web-app dies, it is restarted up to 3 times; then the
// group moves".
import type { TFunction } from 'i18next'
import { listFencingAgents } from './fencing'
import type { FieldData, Manifest } from './manifests'
import { RESTARTABLE_KINDS } from './schema'

const PLACEMENT_RULES = ['with', 'apartFrom', 'preferWith', 'preferApartFrom']

/** Return one sentence for each situation that the settings cover. */
export function summarizeManifest(manifest: Manifest, t: TFunction): string[] {
  if (manifest.kind === 'Group') return summarizeGroup(manifest.spec, t)
  if (manifest.kind === 'Monitor') return [summarizeMonitor(manifest, t)]
  if (manifest.kind === 'Cluster') return [t('summary.profile')]
  if (manifest.kind === 'Fencing') return summarizeFencing(manifest, t)
  return summarizeStep(manifest, t)
}

function summarizeGroup(spec: FieldData, t: TFunction): string[] {
  const nodes: { name: string; priority?: number }[] = spec.nodes ?? []
  const order = [...nodes].sort((a, b) => (b.priority ?? 0) - (a.priority ?? 0)).map((node) => node.name)
  const { mode, limit, failback, gates = [] } = spec.failover ?? {}
  const needs: string[] = spec.needs ?? []
  const dependencyText = needs.length > 0 ? [t('summary.needs', { names: needs.join(', ') })] : []
  if (spec.mode === 'Farm') return [t('summary.shared'), ...dependencyText]
  const sentences = [
    ...dependencyText,
    ...PLACEMENT_RULES.map((rule) => {
      const names = [spec.placement?.[rule] || []].flat().join(', ')
      return names !== '' && t(`summary.placement_${rule}`, { names })
    }),
    order.length > 0 && !spec.placement?.with && t('summary.begins', { node: order[0] }),
    order.length === 1 && t('summary.single'),
    order.length > 1 && t(mode === 'Manual' ? 'summary.manual' : 'summary.auto'),
    mode !== 'Manual' &&
      limit &&
      t('summary.limit', { count: limit.failovers ?? 3, time: limit.within ?? '10m' }),
    order.length > 1 &&
      (failback ? t('summary.failback', { time: failback.quiet ?? '10m' }) : t('summary.stays')),
    gates.length > 0 && t('summary.preconditions', { names: gates.join(', ') }),
  ]
  return sentences.filter((text) => typeof text === 'string')
}

function summarizeStep({ kind, metadata: { name }, spec }: Manifest, t: TFunction): string[] {
  const after: string[] = spec.after ?? []
  const retries = spec.restart?.retries ?? 3
  const restartable = RESTARTABLE_KINDS.includes(kind)
  return [
    after.length ? t('summary.after', { name, names: after.join(', ') }) : t('summary.first', { name }),
    t(spec.onStartFailure === 'Continue' ? 'summary.continues' : 'summary.halts', { name }),
    ...(restartable ? [t(retries ? 'summary.restarts' : 'summary.noRestart', { name, count: retries })] : []),
  ]
}

function summarizeFencing({ metadata: { name }, spec }: Manifest, t: TFunction): string[] {
  const [agent, ...fallbacks] = listFencingAgents(spec).map((agents) => agents.join(' + '))
  const { delay = '5s', wait = '0s', action } = spec
  const first = t(action === 'Off' ? 'summary.fencedOff' : 'summary.fenced', { name, agent, time: delay })
  return [
    first,
    ...fallbacks.map((agent) => t('summary.fenceFallback', { agent })),
    wait === '0s' ? t('summary.fenceNoWait') : t('summary.fenceWait', { time: wait }),
  ]
}

function summarizeMonitor({ metadata: { name }, spec }: Manifest, t: TFunction): string {
  const { action = 'Alert', failures = 3, interval = '5s', restart = {} } = spec
  const first = t('summary.checkFails', { name, count: failures, interval })
  if (action !== 'Restart') return `${first} ${t(`summary.then${action}`)}`
  const restartText = t('summary.thenRestart', {
    what: restart.resource || t('summary.itsCommand'),
    count: restart.retries ?? 3,
    time: restart.startTime ?? '10s',
  })
  return `${first} ${restartText} ${t(`summary.last${restart.then ?? 'Failover'}`)}`
}
