// The rows of the monitoring table: one for each server of each group.
import { type Cable, getWorstStatus, type Status } from './connectivity'
import { type GroupRow, getGroupRows } from './health'
import { getGroupNodes, getServer, type Server } from './picture'
import type { Snapshot } from './snapshot'

export interface ServerRow {
  readonly key: string
  readonly group: GroupRow
  readonly server: Server
  /** The server's own address on the public network, or else its first address. */
  readonly address: string
  /** The worst state of the server's heartbeat networks. Absent in a cluster with one member. */
  readonly heartbeat?: Status
  /** The worst state of the server's public networks. Absent if the group has no virtual IP there. */
  readonly publicNetwork?: Status
  /** The total of the public networks, in bytes per second. */
  readonly traffic?: { readonly received: number; readonly sent: number }
}

const getWorst = (cables: readonly Cable[]) => getWorstStatus(cables.map((cable) => cable.status))

/** Return the rows, with the least healthy group first. If the snapshot is `stale`, every state is unknown. */
export function getServerRows(snapshot: Snapshot, stale: boolean): ServerRow[] {
  return getGroupRows(snapshot).flatMap((group) => {
    const received = snapshot.clusters.get(group.cluster.id)
    if (!received) return []
    const cluster = stale ? { ...received, lastSeen: 0 } : received
    return getGroupNodes(cluster, group.details).map((name) => {
      const server = getServer(cluster, group.details, group.view, name)
      const rates = server.publicCables.flatMap((cable) => cable.traffic ?? [])
      const sum = (direction: 'received' | 'sent') =>
        rates.reduce((total, rate) => total + rate[direction], 0)
      return {
        key: `${group.key}/${name}`,
        group,
        server,
        address: server.publicCables[0]?.address || (cluster.nodes.get(name)?.addresses[0] ?? ''),
        heartbeat: getWorst(server.heartbeatCables),
        publicNetwork: getWorst(server.publicCables),
        traffic: rates.length ? { received: sum('received'), sent: sum('sent') } : undefined,
      }
    })
  })
}

/** Return whether every word of `filter` occurs in one of the row's names or addresses. */
export function matchesFilter({ group, server, address }: ServerRow, filter: string): boolean {
  const names = [group.name, group.displayName, group.businessGroup, group.cluster.name, server.name]
  const text = [...names, address, ...server.virtualIps].join(' ').toLowerCase()
  return filter
    .toLowerCase()
    .split(/\s+/)
    .every((word) => text.includes(word))
}
