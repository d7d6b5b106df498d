import type { Cluster } from '../state/snapshot'

/** Return the nodes that can run a group. */
export const getEligibleNodes = (cluster: Cluster | undefined) =>
  [...(cluster?.nodes.values() ?? [])].filter((node) => node.role !== 'Witness').map((node) => node.name)
