// Pure functions for the heartbeat state of each network between each pair of nodes. `hasys doctor networks`
// (hasys/cli/commands/networks.py) reports the same.
import type { Timestamp } from '@bufbuild/protobuf/wkt'
import type { NodeView } from '../generated/hasys/v1/api_pb'

export type HeartbeatState = 'healthy' | 'small' | 'unreachable' | 'unknown'

export interface NetworkPath {
  readonly addresses: readonly [string, string]
  readonly state: HeartbeatState
  readonly since?: Timestamp
}

export interface NodePair {
  readonly nodes: readonly [string, string]
  /** One path for each network that both nodes have. */
  readonly paths: readonly NetworkPath[]
}

/** A witness answers heartbeats but sends none. An observer sends heartbeats but answers none. */
export const answersHeartbeats = (node: NodeView) => node.role === 'Voter' || node.role === 'Witness'
const sendsHeartbeats = (node: NodeView, to: NodeView) =>
  node.role !== 'Witness' && node.state !== 'Lost' && answersHeartbeats(to)

/** Return all pairs of nodes that exchange heartbeats, ordered by name. */
export function getHeartbeatPairs(nodes: Iterable<NodeView>): NodePair[] {
  const sorted = [...nodes].sort((a, b) => (a.name < b.name ? -1 : 1))
  return sorted.flatMap((node, index) =>
    sorted.slice(index + 1).flatMap((peer) => {
      const neitherAnswers = !answersHeartbeats(node) && !answersHeartbeats(peer)
      if (neitherAnswers || (node.role === 'Witness' && peer.role === 'Witness')) return []
      return [{ nodes: [node.name, peer.name] as const, paths: getPathsBetween(node, peer) }]
    }),
  )
}

export function getPathsBetween(node: NodeView, peer: NodeView): NetworkPath[] {
  const isObserved = sendsHeartbeats(node, peer) || sendsHeartbeats(peer, node)
  return node.addresses.slice(0, peer.addresses.length).map((address, network) => {
    const lost = [
      ...node.lost.filter((path) => path.node === peer.name),
      ...peer.lost.filter((path) => path.node === node.name),
    ].filter((path) => path.network === network)
    const faultState = lost.every((path) => path.large) ? 'small' : 'unreachable'
    const since = lost.flatMap((path) => path.since ?? []).sort((a, b) => Number(a.seconds - b.seconds))[0]
    const state = lost.length ? faultState : isObserved ? 'healthy' : 'unknown'
    return { addresses: [address, peer.addresses[network] ?? ''], state, since }
  })
}
