// The model of a group's picture, derived from the snapshot by a pure function.
import type { GroupNews } from '../generated/hasys/manager/v1/manager_pb'
import type { GroupView, NodeView } from '../generated/hasys/v1/api_pb'
import type { NodeFigures } from '../generated/hasys/v1/monitors_pb'
import { getLostNodes } from './alerts'
import {
  type Cable,
  type Gateway,
  getCurrentMetrics,
  getGateways,
  getHeartbeatCables,
  getNetworkStatus,
  getPublicCable,
  getPublicInterfaces,
  getWorstStatus,
  isMeasured,
  isReporting,
  type Status,
  UNKNOWN,
} from './connectivity'
import type { GroupObjects } from './objects'
import { type Cluster, isUnreachable } from './snapshot'
import { getStorage, type Storage } from './storage'

export interface Server {
  readonly name: string
  readonly status: Status
  /** Active, Standby or another label of the API. Empty if it is unknown. */
  readonly role: string
  /** The virtual IPs at which the server is reached now. */
  readonly virtualIps: readonly string[]
  /** In a farm, the server's share of the clients in percent. */
  readonly share?: number
  readonly figures?: NodeFigures
  readonly isDiskFailed: boolean
  readonly publicCables: readonly Cable[]
  readonly heartbeatCables: readonly Cable[]
}

export interface PictureSite {
  /** Empty for the first site. */
  readonly name: string
  readonly isPrimary: boolean
  readonly servers: readonly Server[]
  readonly gateways: readonly Gateway[]
  /** The index of a network is that of its cables. */
  readonly publicNetworks: readonly Status[]
  readonly heartbeatNetworks: readonly Status[]
}

/** Something outside the group that decides which node may run it. */
export interface Tiebreaker {
  readonly kind: 'witness' | 'voter' | 'arbiter' | 'router'
  readonly name: string
  readonly status: Status
  readonly heartbeatCables: readonly Cable[]
}

export interface Picture {
  /** The primary site is first. */
  readonly sites: readonly PictureSite[]
  readonly storage: readonly Storage[]
  readonly tiebreakers: readonly Tiebreaker[]
}

/** Return the picture of a group. `now` is the manager's time in milliseconds. */
export function getPicture(
  cluster: Cluster,
  group: GroupNews,
  view: GroupView,
  stored: GroupObjects | undefined,
  now: number,
): Picture {
  const servers = getGroupNodes(cluster, group).map((name) => getServer(cluster, group, view, name))
  const getSiteName = (server: Server) => cluster.nodes.get(server.name)?.site ?? ''
  const home = cluster.view?.home ?? ''
  const sites = [...new Set([home, ...servers.map(getSiteName).sort()])].flatMap((name) => {
    const members = servers.filter((server) => getSiteName(server) === name)
    return members.length ? [getSite(cluster, name, name === home, members)] : []
  })
  const names = sites.flatMap((site) => site.servers.map((server) => server.name))
  return {
    sites,
    storage: getStorage(cluster, view, names, stored?.resources ?? [], now),
    tiebreakers: getTiebreakers(cluster, view, names),
  }
}

/** Return the names of a group's nodes. If the manager has never seen the group's spec, any node may be one. */
export function getGroupNodes(cluster: Cluster, group: GroupNews): string[] {
  const known = [...Object.keys(group.view?.nodes ?? {}), ...group.nodes]
  const names = known.length
    ? known
    : [...cluster.nodes.values()].filter((node) => node.role !== 'Witness').map((node) => node.name)
  return names.sort((a, b) => a.localeCompare(b, 'en', { numeric: true }))
}

export function getServer(cluster: Cluster, group: GroupNews, view: GroupView, name: string): Server {
  const node = cluster.nodes.get(name)
  const role = isUnreachable(cluster) ? '' : view.heldBy === name ? 'Active' : (view.nodes[name] ?? '')
  const instance = view.seats.find((candidate) => candidate.node === name)
  const resources = instance?.resources ?? view.resources
  const hasAddress = resources.some(({ kind, state }) => kind === 'VirtualIP' && state === 'Running')
  const status = getMemberStatus(cluster, node)
  const obstacle = isMeasured(cluster, view) ? (view.hindered[name] ?? '') : ''
  const isShownAtCable = Object.values(node?.networks ?? {}).includes(obstacle)
  return {
    name,
    status: { ...status, note: (!isShownAtCable && obstacle) || status.note },
    role,
    virtualIps: role === 'Active' && (hasAddress || view.heldBy || instance) ? view.addresses : [],
    share: isMeasured(cluster, view) ? instance?.percent : undefined,
    figures: getCurrentMetrics(cluster, node),
    isDiskFailed: isReporting(cluster, node) && node.diskFailed,
    publicCables: getPublicInterfaces(group, name).map((port) => getPublicCable(cluster, name, port)),
    heartbeatCables: getHeartbeatCables(cluster, name),
  }
}

/** Return the state of the machine itself. The faults of its networks are shown at its cables. */
function getMemberStatus(cluster: Cluster, node: NodeView | undefined): Status {
  if (!node || isUnreachable(cluster)) return UNKNOWN
  const isNetworkFault =
    node.messageCode === 'PathFault' || Object.values(node.networks).includes(node.message)
  const note = node.message
  if (node.name === cluster.view?.rival) return { condition: 'failed', word: 'competing' }
  if (node.state === 'Lost') {
    // Without a leader, the message only advises a replacement, which is a matter for the node's page.
    const cause = cluster.view?.quorum ? note : undefined
    return { condition: 'failed', word: 'noResponse', note: cause, since: node.lostSince }
  }
  if (node.state === 'Drained') return { condition: 'stopped', word: 'drained', note }
  if (node.state !== 'Ready') return { condition: 'degraded', word: 'notReady', note }
  if (node.maintenance) return { condition: 'alone', word: 'maintenance', note: node.maintenance }
  return { condition: 'well', word: 'online', note: isNetworkFault ? undefined : note }
}

function getSite(
  cluster: Cluster,
  name: string,
  isPrimary: boolean,
  members: readonly Server[],
): PictureSite {
  const ports = members.flatMap((server) =>
    server.publicCables.map((cable) => ({ node: server.name, name: cable.interface })),
  )
  const gateways = getGateways(cluster, ports)
  // If no node reaches the gateway, the fault is at the gateway and not at each cable.
  const isGatewayDown = gateways.length > 0 && gateways.every(({ status }) => status.condition === 'failed')
  const servers = members.map((server) => ({
    ...server,
    publicCables: server.publicCables.map(
      (cable): Cable =>
        isGatewayDown && cable.status.word === 'noGateway'
          ? { ...cable, status: { condition: 'well', word: 'connected' } }
          : cable,
    ),
  }))
  const getNetworks = (cables: (readonly Cable[])[]) =>
    Array.from({ length: Math.max(...cables.map((own) => own.length)) }, (_, network) =>
      getNetworkStatus(cables.flatMap((own) => own[network] ?? [])),
    )
  return {
    name,
    isPrimary,
    servers,
    gateways,
    publicNetworks: getNetworks(servers.map((server) => server.publicCables)),
    heartbeatNetworks: getNetworks(servers.map((server) => server.heartbeatCables)),
  }
}

const NOT_NEEDED: Status = { condition: 'stopped', word: 'notNeeded' }

/** Return whether the group's node has excluded its lost peer, after which it serves without the router. */
function isServingAlone(cluster: Cluster, view: GroupView): boolean {
  // One of two nodes has a quorum only after an operator has confirmed that the other is off.
  if (cluster.view?.quorum)
    return isMeasured(cluster, view) && cluster.view.voters === 1 && getLostNodes(cluster).length > 0
  const isWaiting = ['WritesPaused', 'WritesBlocked'].includes(view.typedReason?.kind ?? '')
  return isMeasured(cluster, view) && view.typedAlone?.kind === 'StandbysUnreachable' && !isWaiting
}

function getTiebreakers(cluster: Cluster, view: GroupView, groupNodes: readonly string[]): Tiebreaker[] {
  const members = [...cluster.nodes.values()].sort((a, b) => (a.name < b.name ? -1 : 1))
  const tiebreakers = members
    .filter((node) => node.role === 'Witness' || (node.role === 'Voter' && !groupNodes.includes(node.name)))
    .map(
      (node): Tiebreaker => ({
        kind: node.role === 'Witness' ? 'witness' : 'voter',
        name: node.name,
        status: getMemberStatus(cluster, node),
        heartbeatCables: getHeartbeatCables(cluster, node.name),
      }),
    )
  const policy = cluster.view?.policy
  if (policy !== 'arbiter' && policy !== 'gateway') return tiebreakers
  if (policy === 'gateway' && isServingAlone(cluster, view))
    return [...tiebreakers, { kind: 'router', name: '', status: NOT_NEEDED, heartbeatCables: [] }]
  // The message of an armed guard is its reason why the policy could not decide a takeover. Only a leader has it.
  const reports = members
    .filter((node) => node.role === 'Voter')
    .map((node): Status => {
      if (!cluster.view?.quorum || !isReporting(cluster, node) || !node.guard?.armed) return UNKNOWN
      const note = node.guard.message && `${node.name}: ${node.guard.message}`
      return note ? { condition: 'failed', word: 'unusable', note } : { condition: 'well', word: 'usable' }
    })
  const note = reports.flatMap((report) => report.note ?? []).join('\n')
  const status = { ...(getWorstStatus(reports) ?? UNKNOWN), note }
  const kind = policy === 'arbiter' ? 'arbiter' : 'router'
  return [...tiebreakers, { kind, name: cluster.view?.arbiter ?? '', status, heartbeatCables: [] }]
}
