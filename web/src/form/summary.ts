// What settings mean, as somebody would say it: "if web-app dies, it is restarted up to 3 times; then the group moves".
import type { TFunction } from 'i18next'
import type { FieldData, Manifest } from './manifests'

/** Kinds that are restarted in place. */
export const RESTARTABLE_KINDS = ['Application', 'Database', 'SystemdUnit', 'PostgreSQL']

/** One sentence for each thing that can happen. */
export function summarizeManifest(manifest: Manifest, t: TFunction): string[] {
  if (manifest.kind === 'Group') return summarizeGroup(manifest.spec, t)
  if (manifest.kind === 'Monitor') return [summarizeMonitor(manifest, t)]
  if (manifest.kind === 'Cluster') return [t('sentence.profile')]
  if (manifest.kind === 'Fencing') return summarizeFencing(manifest, t)
  return summarizeStep(manifest, t)
}

function summarizeGroup(spec: FieldData, t: TFunction): string[] {
  const nodes: { name: string; priority?: number }[] = spec.nodes ?? []
  const order = [...nodes].sort((a, b) => (b.priority ?? 0) - (a.priority ?? 0)).map((node) => node.name)
  const { mode, limit, failback, gates = [] } = spec.failover ?? {}
  const needs: string[] = spec.needs ?? []
  const dependencyText = needs.length > 0 ? [t('sentence.needs', { names: needs.join(', ') })] : []
  if (spec.mode === 'Farm') return [t('sentence.shared'), ...dependencyText]
  const sentences = [
    ...dependencyText,
    order.length > 0 && t('sentence.begins', { node: order[0] }),
    order.length === 1 && t('sentence.single'),
    order.length > 1 && t(mode === 'Manual' ? 'sentence.manual' : 'sentence.auto'),
    mode !== 'Manual' &&
      limit &&
      t('sentence.limit', { count: limit.failovers ?? 3, time: limit.within ?? '10m' }),
    order.length > 1 &&
      (failback ? t('sentence.failback', { time: failback.quiet ?? '10m' }) : t('sentence.stays')),
    gates.length > 0 && t('sentence.gates', { names: gates.join(', ') }),
  ]
  return sentences.filter((text) => typeof text === 'string')
}

function summarizeStep({ kind, metadata: { name }, spec }: Manifest, t: TFunction): string[] {
  const after: string[] = spec.after ?? []
  const retries = spec.restart?.retries ?? 3
  const restartable = RESTARTABLE_KINDS.includes(kind)
  return [
    after.length ? t('sentence.after', { name, names: after.join(', ') }) : t('sentence.first', { name }),
    t(spec.onStartFailure === 'Continue' ? 'sentence.goesOn' : 'sentence.halts', { name }),
    ...(restartable ? [t(retries ? 'sentence.dies' : 'sentence.diesOnce', { name, count: retries })] : []),
  ]
}

function summarizeFencing({ metadata: { name }, spec }: Manifest, t: TFunction): string[] {
  const { agent = '', delay = '5s', wait = '0s', action } = spec
  const first = t(action === 'Off' ? 'sentence.fencedOff' : 'sentence.fenced', { name, agent, time: delay })
  return [first, wait === '0s' ? t('sentence.fenceNoWait') : t('sentence.fenceWait', { time: wait })]
}

function summarizeMonitor({ metadata: { name }, spec }: Manifest, t: TFunction): string {
  const { action = 'Alert', failures = 3, interval = '5s', restart = {} } = spec
  const first = t('sentence.bad', { name, count: failures, interval })
  if (action !== 'Restart') return `${first} ${t(`sentence.then${action}`)}`
  const restartText = t('sentence.thenRestart', {
    what: restart.resource || t('sentence.itsCommand'),
    count: restart.retries ?? 3,
    time: restart.startTime ?? '10s',
  })
  return `${first} ${restartText} ${t(`sentence.last${restart.then ?? 'Failover'}`)}`
}
