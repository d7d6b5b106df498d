// What somebody may do with a group or a node as it is now. Pure. The cluster checks rights and conditions again.
import type { MessageInitShape } from '@bufbuild/protobuf'
import type { GroupView, NodeView } from '../generated/hasys/v1/api_pb'
import { type OperationSpecSchema, OperationSpec_Type as Type } from '../generated/hasys/v1/objects_pb'

export type Spec = MessageInitShape<typeof OperationSpecSchema>

export interface Offer {
  /** Its texts are `offer.NAME`, `offer.NAMEAsk` and, where there is a danger, `offer.NAMEDanger`. */
  readonly name: string
  readonly spec: Spec
  /** The group that it is about, where the operation names none. */
  readonly about?: string
  /** What must be chosen besides; the first one is proposed. Empty word: the cluster chooses, or all. */
  readonly field?: 'node' | 'step' | 'role'
  readonly choices?: readonly string[]
  /** For administrators of the cluster alone: others get the command to type. */
  readonly administrator?: boolean
  /** It can begin, or end, at a time. */
  readonly time?: 'at' | 'until'
  /** The word to type where a slip of the finger could destroy data. */
  readonly typed?: string
}

/** What most people want when it is offered. */
export const USUAL: readonly string[] = ['start', 'retry', 'resume', 'switchover', 'undrain']

/** The first one is what most people want now. */
export function groupOffers(view: GroupView): Offer[] {
  const group = view.name
  const others = Object.keys(view.nodes)
    .concat(Object.keys(view.hindered))
    .filter((node, index, all) => node !== view.active && all.indexOf(node) === index)
    .sort(
      (a, b) =>
        Number(view.nodes[b] === 'Standby') - Number(view.nodes[a] === 'Standby') || a.localeCompare(b),
    )
  const failed = view.resources.filter((one) => one.state === 'Failed').map((one) => one.name)
  const offers: Offer[] = []
  if (view.stopped)
    return [
      {
        name: 'start',
        spec: { type: Type.Start, group },
        field: 'node',
        choices: ['', ...Object.keys(view.nodes).sort()],
      },
    ]
  if (failed.length || view.phase === 'Failed' || view.phase === 'Blocked')
    offers.push({ name: 'retry', spec: { type: Type.Retry, group }, field: 'step', choices: ['', ...failed] })
  if (view.paused) offers.push({ name: 'resume', spec: { type: Type.Resume, group } })
  if (view.active && others.some((node) => view.nodes[node] === 'Standby'))
    offers.push({
      name: 'switchover',
      spec: { type: Type.Switchover, group },
      field: 'node',
      choices: ['', ...others],
      time: 'at',
    })
  offers.push(...drillOffers(view, others))
  if (!view.paused) offers.push({ name: 'pause', spec: { type: Type.Pause, group }, time: 'until' })
  if (view.seats.length) offers.push({ name: 'rolling', spec: { type: Type.Restart, group } })
  offers.push({ name: 'stop', spec: { type: Type.Stop, group } })
  if (others.length) {
    const forced = { field: 'node', administrator: true, typed: group } as const
    offers.push({
      ...forced,
      name: 'force',
      spec: { type: Type.Failover, group, force: true },
      choices: others,
    })
    offers.push({
      ...forced,
      name: 'resolve',
      spec: { type: Type.Resolve, group, role: 'active' },
      choices: Object.keys(view.nodes).sort(),
    })
  }
  return offers
}

const LONGEST_DRILL = 1800n

/** A farm runs everywhere already: nothing is left to try. */
function drillOffers({ name: group, nodes, seats }: GroupView, others: readonly string[]): Offer[] {
  const choices = others.filter((node) => nodes[node] === 'Standby')
  const command = ['hasys', 'drill', group]
  const spec = { type: Type.Run, command, timeout: { seconds: LONGEST_DRILL } }
  return choices.length && !seats.length
    ? [{ name: 'drill', about: group, spec, field: 'node', choices }]
    : []
}

/** What an operation concerns. */
export function subjectOf({ about, spec }: Offer): string {
  return about || spec.group || spec.node || ''
}

export function nodeOffers(view: NodeView): Offer[] {
  const node = view.name
  if (view.role === 'Witness') return []
  const offers: Offer[] = [
    view.state === 'Drained'
      ? { name: 'undrain', spec: { type: Type.Undrain, node } }
      : { name: 'drain', spec: { type: Type.Drain, node } },
  ]
  if (view.state === 'Lost')
    offers.push({
      name: 'confirm',
      spec: { type: Type.FenceConfirm, node },
      administrator: true,
      typed: node,
    })
  const own = (view.figures?.own ?? []).map((one) => one.role).filter((role) => role !== 'supervisor')
  if (own.length && view.state !== 'Lost')
    offers.push({
      name: 'restart',
      spec: { type: Type.RestartProcess, node },
      field: 'role',
      choices: own,
      administrator: true,
    })
  return offers
}

/** What was accepted with one more, or without it and what was asked after it. */
export function accepting(accepted: readonly string[], one: string, yes: boolean): readonly string[] {
  return yes ? [...accepted, one] : accepted.slice(0, accepted.indexOf(one))
}

/** The same on the command line. */
export function commandOf(spec: Spec): string {
  const { type, group = '', node = '', step = '', role = '', command = [], acceptLoss, acceptMixture } = spec
  const accepted = `${acceptLoss ? ' --accept-loss' : ''}${acceptMixture ? ' --accept-mixture' : ''}`
  const words: Partial<Record<Type, string>> = {
    [Type.Switchover]: `switchover ${group}${node && ` --to ${node}`}`,
    [Type.Start]: `start ${group}${node && ` --to ${node}`}`,
    [Type.Stop]: `stop ${group}`,
    [Type.Restart]: `restart ${group}`,
    [Type.Pause]: `pause ${group}`,
    [Type.Resume]: `resume ${group}`,
    [Type.Retry]: `retry ${group} ${step}`,
    [Type.Failover]: `failover ${group} --force${accepted} --to ${node}`,
    [Type.Resolve]: `resolve ${group} --node ${node} --role ${role}`,
    [Type.Drain]: `drain ${node}`,
    [Type.Undrain]: `undrain ${node}`,
    [Type.FenceConfirm]: `fence-confirm ${node}`,
    [Type.Run]: `${command.slice(1).join(' ')} --on ${node}`,
    [Type.RestartProcess]: `node restart-process ${node} ${role}`,
  }
  return `hasys ${words[type ?? Type.Unspecified] ?? ''}`.trim()
}
