// Pure functions that list the actions available for a group or node in its current state. The cluster checks
// permissions and preconditions again.
import type { MessageInitShape } from '@bufbuild/protobuf'
import type { GroupView, NodeView } from '../generated/hasys/v1/api_pb'
import { type OperationSpecSchema, OperationSpec_Type as Type } from '../generated/hasys/v1/objects_pb'

export type OperationInit = MessageInitShape<typeof OperationSpecSchema>

export interface Action {
  /** Selects the texts `action.NAME`, `action.NAMEDescription` and, if dangerous, `action.NAMEDanger`. */
  readonly name: string
  readonly spec: OperationInit
  /** The affected group, if the operation itself names none. */
  readonly targetGroup?: string
  /**
   * The field that the user fills in from `choices`. The first choice is the default. An empty string means
   * that the cluster chooses, or that all are affected.
   */
  readonly field?: 'node' | 'step' | 'role'
  readonly choices?: readonly string[]
  /** True if only cluster administrators may run the action. Other users are shown the equivalent command. */
  readonly adminOnly?: boolean
  /** Set if the action can be scheduled to start or end at a given time. */
  readonly time?: 'at' | 'until'
  /** The text that the user must type to confirm an action that could destroy data. */
  readonly confirmationText?: string
}

/** The actions that most users want when they are available. */
export const PRIMARY_ACTIONS: readonly string[] = [
  'start',
  'retry',
  'resume',
  'endMaintenance',
  'switchover',
  'undrain',
]

/** Return the actions available for a group, with the most likely one first. */
export function getGroupActions(view: GroupView): Action[] {
  const group = view.name
  const otherNodes = Object.keys(view.nodes)
    .concat(Object.keys(view.hindered))
    .filter((node, index, all) => node !== view.active && all.indexOf(node) === index)
    .sort(
      (a, b) =>
        Number(view.nodes[b] === 'Standby') - Number(view.nodes[a] === 'Standby') || a.localeCompare(b),
    )
  const failed = view.resources
    .filter((resource) => resource.state === 'Failed')
    .map((resource) => resource.name)
  const actions: Action[] = []
  const endMaintenance = { name: 'endMaintenance', spec: { type: Type.EndMaintenance, group } }
  if (view.maintenance) actions.push(endMaintenance)
  if (view.stopped)
    return [
      ...actions,
      {
        name: 'start',
        spec: { type: Type.Start, group },
        field: 'node',
        choices: ['', ...Object.keys(view.nodes).sort()],
      },
    ]
  if (failed.length || view.phase === 'Failed' || view.phase === 'Blocked')
    actions.push({
      name: 'retry',
      spec: { type: Type.Retry, group },
      field: 'step',
      choices: ['', ...failed],
    })
  if (view.paused) actions.push({ name: 'resume', spec: { type: Type.Resume, group } })
  if (view.active && otherNodes.some((node) => view.nodes[node] === 'Standby'))
    actions.push({
      name: 'switchover',
      spec: { type: Type.Switchover, group },
      field: 'node',
      choices: ['', ...otherNodes],
      time: 'at',
    })
  actions.push(...getDrillActions(view, otherNodes))
  if (!view.paused) actions.push({ name: 'pause', spec: { type: Type.Pause, group }, time: 'until' })
  if (!view.maintenance) actions.push({ name: 'maintenance', spec: { type: Type.StartMaintenance, group } })
  if (view.seats.length) actions.push({ name: 'rolling', spec: { type: Type.Restart, group } })
  actions.push({ name: 'stop', spec: { type: Type.Stop, group } })
  if (otherNodes.length) {
    const forced = { field: 'node', adminOnly: true, confirmationText: group } as const
    actions.push({
      ...forced,
      name: 'force',
      spec: { type: Type.Failover, group, force: true },
      choices: otherNodes,
    })
    actions.push({
      ...forced,
      name: 'resolve',
      spec: { type: Type.Resolve, group, role: 'active' },
      choices: Object.keys(view.nodes).sort(),
    })
  }
  return actions
}

const DRILL_TIMEOUT_SECONDS = 1800n

/**
 * Return the drill action, if it applies. A farm already runs on all of its nodes, so it has nothing to
 * drill.
 */
function getDrillActions(
  { name: group, nodes, seats: instances }: GroupView,
  otherNodes: readonly string[],
): Action[] {
  const choices = otherNodes.filter((node) => nodes[node] === 'Standby')
  const command = ['hasys', 'drill', group]
  const spec = { type: Type.Run, command, timeout: { seconds: DRILL_TIMEOUT_SECONDS } }
  return choices.length && !instances.length
    ? [{ name: 'drill', targetGroup: group, spec, field: 'node', choices }]
    : []
}

/** Return the name of the group or node that an action affects. */
export function getActionSubject({ targetGroup, spec }: Action): string {
  return targetGroup || spec.group || spec.node || ''
}

export function getNodeActions(view: NodeView): Action[] {
  const node = view.name
  if (view.role === 'Witness') return []
  const actions: Action[] = [
    view.state === 'Drained'
      ? { name: 'undrain', spec: { type: Type.Undrain, node } }
      : { name: 'drain', spec: { type: Type.Drain, node } },
    view.maintenance
      ? { name: 'endMaintenance', spec: { type: Type.EndMaintenance, node } }
      : { name: 'maintenance', spec: { type: Type.StartMaintenance, node } },
  ]
  if (view.state === 'Lost')
    actions.push({
      name: 'confirm',
      spec: { type: Type.FenceConfirm, node },
      adminOnly: true,
      confirmationText: node,
    })
  const processRoles = (view.figures?.own ?? [])
    .map((process) => process.role)
    .filter((role) => role !== 'supervisor')
  if (processRoles.length && view.state !== 'Lost')
    actions.push({
      name: 'restart',
      spec: { type: Type.RestartProcess, node },
      field: 'role',
      choices: processRoles,
      adminOnly: true,
    })
  return actions
}

/** Add `risk` to the accepted risks, or remove it together with all risks accepted after it. */
export function setRiskAccepted(
  accepted: readonly string[],
  risk: string,
  isAccepted: boolean,
): readonly string[] {
  return isAccepted ? [...accepted, risk] : accepted.slice(0, accepted.indexOf(risk))
}

/** Return the command line that is equivalent to an operation. */
export function toCommandLine(spec: OperationInit): string {
  const { type, group = '', node = '', step = '', role = '', command = [], acceptLoss, acceptMixture } = spec
  const acceptFlags = `${acceptLoss ? ' --accept-loss' : ''}${acceptMixture ? ' --accept-mixture' : ''}`
  const commands: Partial<Record<Type, string>> = {
    [Type.Switchover]: `switchover ${group}${node && ` --to ${node}`}`,
    [Type.Start]: `start ${group}${node && ` --to ${node}`}`,
    [Type.Stop]: `stop ${group}`,
    [Type.Restart]: `restart ${group}`,
    [Type.Pause]: `pause ${group}`,
    [Type.Resume]: `resume ${group}`,
    [Type.Retry]: `retry ${group} ${step}`,
    [Type.Failover]: `failover ${group} --force${acceptFlags} --to ${node}`,
    [Type.Resolve]: `resolve ${group} --node ${node} --role ${role}`,
    [Type.StartMaintenance]: `maintenance on ${group ? `group/${group}` : `node/${node}`}`,
    [Type.EndMaintenance]: `maintenance off ${group ? `group/${group}` : `node/${node}`}`,
    [Type.Drain]: `drain ${node}`,
    [Type.Undrain]: `undrain ${node}`,
    [Type.FenceConfirm]: `fence-confirm ${node}`,
    [Type.Run]: `${command.slice(1).join(' ')} --on ${node}`,
    [Type.RestartProcess]: `node restart-process ${node} ${role}`,
  }
  return `hasys ${commands[type ?? Type.Unspecified] ?? ''}`.trim()
}
