// Pure functions that locate a network fault: at the cable of one node, in a whole network or at a gateway.
import type { Timestamp } from '@bufbuild/protobuf/wkt'
import type { GroupNews } from '../generated/hasys/manager/v1/manager_pb'
import type { GroupView, NodeView } from '../generated/hasys/v1/api_pb'
import type { NodeFigures, TrafficFigures } from '../generated/hasys/v1/monitors_pb'
import { type Condition, compareConditions } from './health'
import { answersHeartbeats, getPathsBetween } from './networks'
import { type Cluster, isUnreachable } from './snapshot'

/** The state of one part of a group's picture. The condition `silent` means that it is not measured. */
export interface Status {
  readonly condition: Condition
  /** Names the text `picture.WORD`. */
  readonly word: string
  /** The nodes that the text names. */
  readonly nodes?: string
  /** An explanation from the cluster, in the user's language. */
  readonly note?: string
  readonly since?: Timestamp
}

export const UNKNOWN: Status = { condition: 'silent', word: 'unknown' }
const CONNECTED: Status = { condition: 'well', word: 'connected' }
const LINK_UP: Status = { condition: 'well', word: 'linkUp' }
const NO_PEER: Status = { condition: 'silent', word: 'noPeer' }
const NO_LINK: Status = { condition: 'failed', word: 'noLink' }

/** The connection of one node to one network. */
export interface Cable {
  readonly status: Status
  /** Empty if the node has not reported it. */
  readonly interface: string
  readonly address: string
  readonly traffic?: TrafficFigures
}

export interface Gateway {
  readonly address: string
  readonly status: Status
}

/** Return whether the manager receives current reports: from a leader, or from a node that `observes` by itself. */
function hasReports(cluster: Cluster, observes: boolean): boolean {
  return !isUnreachable(cluster) && Boolean(cluster.view?.quorum || (cluster.view?.observed && observes))
}

/** Return whether the states of a group's resources are current. */
export const isMeasured = (cluster: Cluster, view: GroupView) => hasReports(cluster, view.active !== '')

export function isReporting(cluster: Cluster, node: NodeView | undefined): node is NodeView {
  return node !== undefined && node.state !== 'Lost' && hasReports(cluster, node.figures !== undefined)
}

/** Return the node's metrics, unless they may be outdated. */
export function getCurrentMetrics(cluster: Cluster, node: NodeView | undefined): NodeFigures | undefined {
  return isReporting(cluster, node) && !node.agentDown ? node.figures : undefined
}

/** Return the status that most needs attention. */
export function getWorstStatus(statuses: readonly Status[]): Status | undefined {
  return [...statuses].sort((a, b) => compareConditions(a.condition, b.condition))[0]
}

/** Return the state of a network. It has failed only if it works for no node and fails for several. */
export function getNetworkStatus(cables: readonly Cable[]): Status {
  // A link alone does not show that the network carries anything.
  const conditions = cables.filter(({ status }) => status !== LINK_UP).map(({ status }) => status.condition)
  if (conditions.includes('well') || conditions.includes('degraded')) return { condition: 'well', word: 'up' }
  const failures = conditions.filter((condition) => condition === 'failed').length
  if (failures > 1) return { condition: 'failed', word: 'networkDown' }
  return conditions.length < cables.length ? NO_PEER : UNKNOWN
}

/** Return the interfaces that a group's virtual IPs use on a node. */
export function getPublicInterfaces(group: Pick<GroupNews, 'interfaces'>, node: string): string[] {
  const entries = group.interfaces.filter((entry) => !entry.includes('/') || entry.startsWith(`${node}/`))
  return [...new Set(entries.map((entry) => entry.slice(entry.indexOf('/') + 1)))].sort()
}

export function getPublicCable(cluster: Cluster, nodeName: string, name: string): Cable {
  const node = cluster.nodes.get(nodeName)
  const figures = getCurrentMetrics(cluster, node)
  const addresses = Object.entries(figures?.addresses ?? {})
    .filter(([address, owner]) => owner === name && !address.startsWith('fe80:'))
    .map(([address]) => address)
    .sort((a, b) => Number(a.includes(':')) - Number(b.includes(':')) || a.localeCompare(b))
  return {
    status: isReporting(cluster, node) && !node.agentDown ? getPublicStatus(node, name) : UNKNOWN,
    interface: name,
    address: addresses.find((address) => node?.addresses.includes(address)) ?? addresses[0] ?? '',
    traffic: figures?.traffic[name],
  }
}

function getPublicStatus(node: NodeView, name: string): Status {
  const note = node.networks[name]
  if (!note)
    return node.figures?.interfaces.some((monitored) => monitored.name === name) ? CONNECTED : UNKNOWN
  switch (node.networkFaults[name]) {
    case 'LINK':
      return { ...NO_LINK, note }
    case 'SILENT':
      return { condition: 'failed', word: 'noResponse', note }
    case 'GATEWAY':
      return { condition: 'degraded', word: 'noGateway' }
    case 'UNSTEADY':
      return { condition: 'degraded', word: 'unsteady', note }
    default:
      return { condition: 'failed', word: 'fault', note }
  }
}

/** Return the default gateways on the given interfaces, each with what the nodes together know about it. */
export function getGateways(cluster: Cluster, ports: readonly { node: string; name: string }[]): Gateway[] {
  const verdicts = new Map<string, { reached: string[]; unreached: string[] }>()
  for (const port of ports) {
    const node = cluster.nodes.get(port.node)
    const gateways = node?.figures?.interfaces.find(({ name }) => name === port.name)?.gateways ?? []
    for (const { address, responds } of gateways) {
      const verdict = verdicts.get(address) ?? { reached: [], unreached: [] }
      verdicts.set(address, verdict)
      const fault = node?.networkFaults[port.name]
      // A node whose own cable has failed knows nothing about the gateway.
      if (!getCurrentMetrics(cluster, node) || fault === 'LINK' || fault === 'SILENT') continue
      // An interface has no fault while one of its gateways responds.
      const isOnlyOneDown = responds === false && gateways.some((other) => other.responds)
      if (fault === 'GATEWAY' || isOnlyOneDown) verdict.unreached.push(port.node)
      else if (responds) verdict.reached.push(port.node)
    }
  }
  return [...verdicts].map(([address, { reached, unreached }]): Gateway => {
    if (!unreached.length)
      return { address, status: reached.length ? { condition: 'well', word: 'responds' } : UNKNOWN }
    if (!reached.length) return { address, status: { condition: 'failed', word: 'noResponse' } }
    return {
      address,
      status: { condition: 'degraded', word: 'unreachableFrom', nodes: unreached.join(', ') },
    }
  })
}

const votingMemberCache = new WeakMap<Cluster['nodes'], NodeView[]>()

/** Return the members with which a node exchanges heartbeats. Observers count only if there is no other. */
function getPeers(cluster: Cluster, node: NodeView): NodeView[] {
  const voting = votingMemberCache.get(cluster.nodes) ?? [...cluster.nodes.values()].filter(answersHeartbeats)
  votingMemberCache.set(cluster.nodes, voting)
  const isOther = (peer: NodeView) => peer.name !== node.name
  return voting.some(isOther) ? voting.filter(isOther) : [...cluster.nodes.values()].filter(isOther)
}

/** Return a node's connection to each heartbeat network. A cluster with one member has none. */
export function getHeartbeatCables(cluster: Cluster, nodeName: string): Cable[] {
  const node = cluster.nodes.get(nodeName)
  if (!node || cluster.nodes.size < 2) return []
  const figures = getCurrentMetrics(cluster, node)
  return node.addresses.map((address, network) => {
    const name = figures?.addresses[address] ?? ''
    const status = isReporting(cluster, node) ? getHeartbeatStatus(cluster, node, network) : UNKNOWN
    return { status, interface: name, address, traffic: figures?.traffic[name] }
  })
}

function hasNoLink(cluster: Cluster, node: NodeView, network: number): boolean {
  const figures = getCurrentMetrics(cluster, node)
  const name = figures?.addresses[node.addresses[network] ?? ''] ?? ''
  return node.networkFaults[name] === 'LINK' || Boolean(figures?.linksDown.includes(name))
}

/** Return the measured paths to the peers that could answer on a network. */
function getPaths(cluster: Cluster, node: NodeView, network: number) {
  return getPeers(cluster, node).flatMap((peer) => {
    if (peer.state === 'Lost' || hasNoLink(cluster, peer, network)) return []
    const path = getPathsBetween(node, peer)[network]
    return path && path.state !== 'unknown' ? [{ ...path, peer }] : []
  })
}

/** A lost path has two ends. The fault is at the end that reaches no peer at all. */
function getHeartbeatStatus(cluster: Cluster, node: NodeView, network: number): Status {
  if (hasNoLink(cluster, node, network)) return NO_LINK
  const paths = getPaths(cluster, node, network)
  if (!paths.length)
    return getCurrentMetrics(cluster, node)?.addresses[node.addresses[network] ?? ''] ? LINK_UP : NO_PEER
  if (!cluster.view?.quorum) return UNKNOWN // Only a leader learns which paths are lost.
  const isIsolated = (member: NodeView) =>
    getPaths(cluster, member, network).every((path) => path.state !== 'healthy')
  const lost = paths.filter((path) => path.state !== 'healthy')
  const own = lost.length === paths.length ? lost : lost.filter((path) => !isIsolated(path.peer))
  if (!own.length) return CONNECTED
  const since = own.flatMap((path) => path.since ?? []).sort((a, b) => Number(a.seconds - b.seconds))[0]
  if (own.every((path) => path.state === 'small'))
    return { condition: 'degraded', word: 'smallPackets', since }
  if (paths.every((path) => path.state === 'unreachable'))
    return { condition: 'failed', word: 'noHeartbeat', since }
  const nodes = own.map((path) => path.peer.name).join(', ')
  return { condition: 'degraded', word: 'noHeartbeatWith', nodes, since }
}
