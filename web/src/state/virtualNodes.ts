import type { Cluster } from './snapshot'

/** Return the nodes that are virtual machines or cloud instances, as in "n1: VMware", or an empty string. */
export function listVirtualNodes(cluster: Cluster): string {
  return [...cluster.nodes.values()]
    .filter((node) => node.virtualPlatform)
    .map((node) => `${node.name}: ${node.virtualPlatform}`)
    .join(', ')
}
