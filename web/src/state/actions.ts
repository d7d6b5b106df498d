// Pure functions that list the actions available for a group or node in its current state. The cluster checks
// permissions and preconditions again.
import type { MessageInitShape } from '@bufbuild/protobuf'
import type { GroupView, NodeView, WhatIfResponse } from '../generated/hasys/v1/api_pb'
import { type OperationSpecSchema, OperationSpec_Type as Type } from '../generated/hasys/v1/objects_pb'
import { isInHandover } from './adoption'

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
  /** True if only cluster administrators may run the action. Other users request it as a task. */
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

/**
 * Return the actions available for a group, with the most likely one first. `members` are the nodes of the
 * cluster, whose state decides which emergency actions fit.
 */
export function getGroupActions(view: GroupView, members?: ReadonlyMap<string, NodeView>): Action[] {
  if (isInHandover(view)) return []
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
  if (listRestartable(view).length)
    actions.push({ name: 'restartGroup', spec: { type: Type.Restart, group } })
  actions.push({ name: 'stop', spec: { type: Type.Stop, group } })
  return [...actions, ...getEmergencyActions(view, otherNodes, members)]
}

/** The kinds that can be programs. The cluster decides for each resource (hasys/api/schema/restart_plan.py). */
const PROGRAM_KINDS = /^(Application|Command|Database|OcfResource|Pooler|PostgreSQL|Share|SystemdUnit)$/

function listRestartable(view: GroupView): string[] {
  const isHeld = view.active && ['Running', 'Degraded', 'Failed', 'Blocked'].includes(view.phase)
  if (!isHeld || view.seats.length || view.maintenance || isInHandover(view)) return []
  return view.resources.filter(({ kind }) => PROGRAM_KINDS.test(kind)).map(({ name }) => name)
}

/** Return the action that restarts one step, if that is possible now. */
export function getProgramRestart(view: GroupView, step: string): Action | undefined {
  if (!listRestartable(view).includes(step)) return undefined
  return {
    name: 'restartProgram',
    spec: { type: Type.Restart, group: view.name },
    field: 'step',
    choices: [step],
  }
}

/** Return the actions that bypass the cooperation of a node. A lost or drained node cannot be their target. */
function getEmergencyActions(
  view: GroupView,
  otherNodes: readonly string[],
  members: ReadonlyMap<string, NodeView> = new Map(),
): Action[] {
  const group = view.name
  const getState = (node: string) => members.get(node)?.state ?? ''
  const nodes = Object.keys(view.nodes).sort()
  const targets = otherNodes.filter((node) => !['Lost', 'Drained'].includes(getState(node)))
  const lost = nodes.filter((node) => getState(node) === 'Lost')
  const isDown = !view.active || !['Running', 'Degraded'].includes(view.phase)
  const hasBrokenPath = nodes.some((node) => members.get(node)?.cut.length || members.get(node)?.lost.length)
  const forced = { adminOnly: true, confirmationText: group } as const
  const actions: Action[] = []
  if (targets.length) {
    const spec = { type: Type.Failover, group, force: true }
    actions.push({ ...forced, name: 'force', spec, field: 'node', choices: targets })
  }
  if (targets.length && (isDown || hasBrokenPath)) {
    const spec = { type: Type.Resolve, group, role: 'active' }
    actions.push({ ...forced, name: 'resolve', spec, field: 'node', choices: targets })
  }
  if (view.active && (isDown || hasBrokenPath) && targets.some((node) => view.nodes[node] === 'Standby')) {
    const spec = { type: Type.Resolve, group, node: view.active, role: 'standby' }
    actions.push({ ...forced, name: 'stepDown', spec })
  }
  return isDown ? [...actions, ...lost.map(getPowerOffAction)] : actions
}

function getPowerOffAction(node: string): Action {
  return { name: 'confirm', spec: { type: Type.FenceConfirm, node }, adminOnly: true, confirmationText: node }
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
  const spec = getDrillSpec(group)
  return choices.length && !instances.length
    ? [{ name: 'drill', targetGroup: group, spec, field: 'node', choices }]
    : []
}

/** Return the operation that runs a drill. An operator may use only the options and the order that the step accepts. */
export function getDrillSpec(group: string, options: readonly string[] = []) {
  const command = ['hasys', 'drill', group, ...options]
  return { type: Type.Run, command, timeout: { seconds: DRILL_TIMEOUT_SECONDS } }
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
  if (view.state === 'Lost') actions.push(getPowerOffAction(node))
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

/**
 * Return why an action is refused. If a checkbox would allow it, prefer the loss to the message, which advises a flag.
 * The hint of the checkbox `acceptMixture` gives the reason itself, and a leader of 0.4.0 sends no loss.
 */
export function explainRefusal({ needs, loss, message }: WhatIfResponse): string {
  return needs === 'acceptMixture' ? '' : loss || message
}

/** Add `risk` to the accepted risks, or remove it together with all risks accepted after it. */
export function setRiskAccepted(
  accepted: readonly string[],
  risk: string,
  isAccepted: boolean,
): readonly string[] {
  return isAccepted ? [...accepted, risk] : accepted.slice(0, accepted.indexOf(risk))
}

/** How long a planned move waits for running scheduled jobs, as on the command line. */
export const JOB_WAIT_MINUTES = 10

/** Return whether the operation is a planned move that could interrupt the scheduled jobs of a group. */
export function movesScheduledJobs(
  { type, group, node }: OperationInit,
  views: readonly GroupView[],
): boolean {
  // A switchover can take other groups of the same node along.
  const source =
    type === Type.Drain ? node : type === Type.Switchover && views.find(({ name }) => name === group)?.active
  return views.some(
    (view) => source && view.active === source && view.resources.some(({ kind }) => kind === 'ScheduledJobs'),
  )
}

/** Return the arguments of the hasys command for an operation that only administrators may create. */
export function toArguments(spec: OperationInit): string[] {
  const { type, group = '', node = '', role = '', reason, acceptLoss, acceptMixture } = spec
  const commands: Partial<Record<Type, string[]>> = {
    // Without --yes, these two commands refuse to override the quorum if it is lost before they run.
    [Type.Failover]: ['failover', group, '--force', '--to', node],
    [Type.Resolve]: ['resolve', group, '--node', node, '--role', role],
    [Type.FenceConfirm]: ['fence-confirm', node, '--yes'],
    [Type.RestartProcess]: ['node', 'restart-process', node, role],
  }
  return [
    ...(commands[type ?? Type.Unspecified] ?? []),
    ...(acceptLoss ? ['--accept-loss'] : []),
    ...(acceptMixture ? ['--accept-inconsistent'] : []),
    ...(reason ? [`--reason=${reason}`] : []),
  ]
}
