// Pure functions for a group that hasys takes over from another cluster manager, or hands back to it.
// hasys/model/adoption.py defines the phases.
import type { GroupView } from '../generated/hasys/v1/api_pb'

const PRODUCT_NAMES: Record<string, string> = { pacemaker: 'Pacemaker', patroni: 'Patroni' }
const TAKEOVER_PHASES = ['Pausing', 'TakingOver', 'Stopping']
const REVERSAL_PHASES = ['Starting', 'Detaching', 'Resuming']

export const getProductName = (product: string) => PRODUCT_NAMES[product] ?? product

/** Return the phases of the handover to which a phase belongs, or none if the phase is final. */
export function getHandoverPhases(phase: string): readonly string[] {
  return [TAKEOVER_PHASES, REVERSAL_PHASES].find((phases) => phases.includes(phase)) ?? []
}

/** Return whether the other manager has the service, so that hasys does not know whether it runs. */
export function isWithOtherManager({ adoption }: GroupView): boolean {
  return ['Pausing', 'Detaching', 'Resuming', 'Reverted'].includes(adoption?.phase ?? '')
}

/** Return whether the cluster refuses to change or move the group. */
export const isInHandover = ({ adoption }: GroupView) =>
  adoption !== undefined && adoption.phase !== 'Adopted'
