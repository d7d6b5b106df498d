// Pure functions that describe a group's disks and their replication, in one form for all kinds of resource.
import { durationMs, timestampMs } from '@bufbuild/protobuf/wkt'
import type { GroupView, ResourceView } from '../generated/hasys/v1/api_pb'
import type { VolumeFigures } from '../generated/hasys/v1/monitors_pb'
import { getCurrentMetrics, isMeasured, isReporting, type Status, UNKNOWN } from './connectivity'
import { type Condition, compareConditions } from './health'
import type { Resource } from './objects'
import type { Cluster } from './snapshot'

/** The lag from which an asynchronous replica needs attention. `hasys status` uses the same limit. */
const MAX_HEALTHY_LAG_MS = 600_000
/** The time without progress after which a DRBD resync counts as stalled. */
const STALL_SECONDS = 10

/** The measurements of a replica. Times are in milliseconds, and the rate is in bytes per second. */
export interface Progress {
  readonly lagBytes?: number
  readonly lagTime?: number
  readonly bytesLeft?: number
  readonly filesLeft?: number
  readonly rate?: number
  readonly timeLeft?: number
  readonly percent?: number
  readonly stalledFor?: number
  /** Set if the measurements describe a comparison of the replicas instead of a transfer. */
  readonly verification?: 'verifying' | 'verificationPaused'
}

export interface Replica {
  readonly node: string
  /** The state of the data on this node. */
  readonly disk: Status
  /** The state of the replication from the primary. Absent for the primary, and if there is no primary. */
  readonly link?: Status
  readonly progress?: Progress
}

export interface Storage {
  readonly kind: string
  readonly name: string
  /** The directory, mount point or PostgreSQL cluster. Empty until the group's objects are loaded. */
  readonly path: string
  /** The node that writes. Empty if there is none or if it is unknown. */
  readonly primary: string
  /** One for each node, in the order of the nodes. */
  readonly replicas: readonly Replica[]
  /** The state of a shared disk. Absent for replicated data. */
  readonly shared?: Status
}

interface Context {
  readonly cluster: Cluster
  readonly resource: ResourceView
  readonly nodes: readonly string[]
  readonly uid: string
  readonly now: number
}
type Description = Pick<Storage, 'primary' | 'replicas' | 'shared'>

const status = (condition: Condition, word: string, note?: string): Status => ({ condition, word, note })
const INTERRUPTED = status('failed', 'interrupted')
const SYNCHRONOUS = status('well', 'synchronous')
const NOT_REPLICATING = status('stopped', 'notReplicating')
const getResyncStatus = (stalledFor?: number) =>
  stalledFor ? status('degraded', 'stalled') : status('moving', 'resyncing')

const DESCRIBERS: Record<string, (context: Context) => Description> = {
  ReplicatedDirectory: describeDirectory,
  PostgreSQL: describeDatabase,
  ReplicatedVolume: describeVolume,
  SharedDisk: describeSharedDisk,
}

export const isStorage = (resource: ResourceView) => resource.kind in DESCRIBERS

/** Return the group's disks. `now` is the manager's time in milliseconds. */
export function getStorage(
  cluster: Cluster,
  view: GroupView,
  nodes: readonly string[],
  stored: readonly Resource[],
  now: number,
): Storage[] {
  return view.resources.flatMap((resource) => {
    const { kind, name } = resource
    const object = stored.find((candidate) => candidate.kind === kind && candidate.name === name)
    const description = DESCRIBERS[kind]?.({ cluster, resource, nodes, uid: object?.uid ?? '', now })
    if (!description) return []
    const isCurrent =
      isMeasured(cluster, view) && isReporting(cluster, cluster.nodes.get(description.primary))
    const primary = isCurrent ? description.primary : ''
    const replicas = description.replicas.map((replica): Replica => {
      const { node } = replica
      if (!isMeasured(cluster, view)) return { node, disk: UNKNOWN }
      const hasLink = primary !== '' && node !== primary
      if (!isReporting(cluster, cluster.nodes.get(node))) {
        // The primary still knows how far the replica is behind.
        const { lagTime, bytesLeft } = kind === 'PostgreSQL' ? {} : (replica.progress ?? {})
        return {
          node,
          disk: UNKNOWN,
          link: hasLink ? INTERRUPTED : undefined,
          progress: { lagTime, bytesLeft },
        }
      }
      const hasFailed = resource.state === 'Failed' && resource.node === node && !description.shared
      const disk = hasFailed ? status('failed', 'failed', resource.message) : replica.disk
      return { ...replica, disk, link: hasLink ? (replica.link ?? UNKNOWN) : undefined }
    })
    const shared = description.shared && (isMeasured(cluster, view) ? description.shared : UNKNOWN)
    return [{ kind, name, path: object?.path ?? '', primary, replicas, shared }]
  })
}

function describeDirectory({ resource, nodes, now }: Context): Description {
  const replicas = nodes.map((node): Replica => {
    const copy = resource.copies.find((candidate) => candidate.node === node)
    if (!copy) return { node, disk: UNKNOWN }
    const { why } = copy
    const transfer: Progress = {
      bytesLeft: Number(copy.bytesLeft) || undefined,
      filesLeft: Number(copy.filesLeft) || undefined,
      rate: copy.stillSince ? undefined : copy.rate || undefined,
      timeLeft: copy.timeLeft && !copy.stillSince ? durationMs(copy.timeLeft) : undefined,
      stalledFor: copy.stillSince && Math.max(STALL_SECONDS * 1000, now - timestampMs(copy.stillSince)),
    }
    switch (copy.state) {
      case 'Writing':
        return { node, disk: status('well', 'primary') }
      case 'InStep': {
        const disk = status(why ? 'degraded' : 'well', 'inSync', why)
        if (!copy.verification) return { node, disk, link: SYNCHRONOUS }
        const { bytesDone, bytesTotal, rate, secondsLeft, paused } = copy.verification
        const progress: Progress = {
          verification: paused ? 'verificationPaused' : 'verifying',
          percent: bytesTotal ? Math.min(99, Number((100n * bytesDone) / bytesTotal)) : undefined,
          rate: rate || undefined,
          timeLeft: secondsLeft * 1000 || undefined,
        }
        return { node, disk, link: SYNCHRONOUS, progress }
      }
      case 'Following': {
        const lagTime = copy.age ? durationMs(copy.age) : 0
        const disk =
          lagTime < MAX_HEALTHY_LAG_MS ? status('well', 'following') : status('degraded', 'lagging')
        const link = why
          ? status('degraded', 'impaired', why)
          : transfer.stalledFor
            ? getResyncStatus(transfer.stalledFor)
            : status('well', 'asynchronous')
        return { node, disk, link, progress: { ...transfer, lagTime } }
      }
      case 'Joining': {
        const link = getResyncStatus(transfer.stalledFor)
        return { node, disk: status('degraded', 'outOfSync', why), link, progress: transfer }
      }
      case 'Behind':
        return { node, disk: status('degraded', 'outOfSync', why), link: INTERRUPTED }
      case 'Broken':
        return { node, disk: status('failed', 'unusable', why), link: NOT_REPLICATING }
      default:
        return { node, disk: { ...UNKNOWN, note: why } }
    }
  })
  return { primary: resource.copies.find((copy) => copy.state === 'Writing')?.node ?? '', replicas }
}

function describeDatabase({ resource, nodes }: Context): Description {
  const { database } = resource
  const replicas = nodes.map((node): Replica => {
    const replica = database?.replicas.find((candidate) => candidate.node === node)
    if (!database || !replica) return { node, disk: UNKNOWN }
    const { message, lag } = replica
    switch (replica.state) {
      case 'Primary': // The last report of a former primary remains until it reports again.
        return { node, disk: node === database.primary ? status('well', 'primary', message) : UNKNOWN }
      case 'InStep':
      case 'Following': {
        const isSynchronous = database.synchronousStandbys.includes(node)
        const isNeeded = database.replication !== 'Asynchronous' && !database.synchronousStandbys.length
        const disk = isSynchronous
          ? status('well', 'inSync')
          : isNeeded
            ? status('degraded', 'outOfSync')
            : status('well', 'following')
        if (message) return { node, disk, link: status('degraded', 'impaired', message) }
        const link = isSynchronous ? SYNCHRONOUS : lag ? status('well', 'asynchronous') : UNKNOWN
        const lagTime = lag?.time?.seconds ? durationMs(lag.time) : undefined
        return { node, disk, link, progress: lag && { lagBytes: Number(lag.flushBytes), lagTime } }
      }
      case 'Copying':
      case 'Rewinding':
        return { node, disk: status('degraded', 'outOfSync', message), link: getResyncStatus() }
      case 'Starting': {
        // A standby that has lost its connection stays in this state, and its message gives the reason.
        const link = message ? status('degraded', 'notReplicating', message) : NOT_REPLICATING
        return { node, disk: status('moving', 'starting', node === database.primary ? message : ''), link }
      }
      case 'Promoting':
        return { node, disk: status('moving', 'starting', message), link: NOT_REPLICATING }
      case 'Stopped':
        return { node, disk: status('stopped', 'stopped', message), link: NOT_REPLICATING }
      case 'Crashed':
        return { node, disk: status('failed', 'failed', message), link: INTERRUPTED }
      case 'Broken':
        return { node, disk: status('failed', 'unusable', message), link: NOT_REPLICATING }
      default:
        return { node, disk: UNKNOWN }
    }
  })
  return { primary: replicas.find((replica) => replica.disk.word === 'primary')?.node ?? '', replicas }
}

/** Return the connection to a node. The names in drbd.conf are host names, and DRBD 8.4 reports none. */
function findPeer(volume: VolumeFigures | undefined, node: string) {
  const peers = volume?.peers ?? []
  return peers.length === 1 ? peers[0] : peers.find((peer) => peer.name.split('.')[0] === node)
}

function describeVolume({ cluster, resource, nodes, uid }: Context): Description {
  const getVolume = (node: string) => getCurrentMetrics(cluster, cluster.nodes.get(node))?.volumes[uid]
  const primary = [resource.node, ...nodes].find((node) => getVolume(node)?.role === 'Primary') ?? ''
  const replicas = nodes.map((node): Replica => {
    const volume = getVolume(node)
    if (node === primary) return { node, disk: getVolumeFault(volume) ?? status('well', 'primary') }
    const [outgoing, incoming] = [findPeer(getVolume(primary), node), findPeer(volume, primary)]
    const ends = [outgoing ?? [], incoming ?? []].flat()
    const bytesLeft = Math.max(0, ...ends.map((end) => Number(end.outOfSync))) || undefined
    // A disconnected replica calls itself UpToDate, so only the primary can confirm that it is in sync.
    const isInSync = outgoing?.inSync && ends.every((end) => end.connected)
    const isStandAlone = volume?.peers.some((peer) => peer.state === 'StandAlone')
    const disk =
      getVolumeFault(volume) ??
      (isInSync
        ? status('well', 'inSync')
        : outgoing || isStandAlone
          ? status('degraded', 'outOfSync')
          : { ...UNKNOWN, note: `DRBD: ${volume?.disk}` })
    const peer = outgoing ?? incoming
    if (!peer) return { node, disk }
    if (ends.some((end) => end.state === 'StandAlone'))
      return { node, disk, link: status('failed', 'standAlone'), progress: { bytesLeft } }
    if (ends.some((end) => !end.connected)) return { node, disk, link: INTERRUPTED, progress: { bytesLeft } }
    if (isInSync) return { node, disk, link: SYNCHRONOUS }
    if (!/Sync/.test(peer.state))
      return {
        node,
        disk,
        link: status('degraded', 'impaired', `DRBD: ${peer.state}`),
        progress: { bytesLeft },
      }
    const size = Number(volume?.size ?? 0)
    const stalledFor = peer.stalledSeconds >= STALL_SECONDS ? peer.stalledSeconds * 1000 : undefined
    const progress = {
      bytesLeft,
      stalledFor,
      rate: peer.rate || undefined,
      timeLeft: peer.secondsLeft && !stalledFor ? peer.secondsLeft * 1000 : undefined,
      percent: size ? Math.max(0, Math.floor(100 * (1 - (bytesLeft ?? 0) / size))) : undefined,
    }
    return { node, disk, link: getResyncStatus(stalledFor), progress }
  })
  return { primary, replicas }
}

/** Return the state of a DRBD replica if its own report is enough to know that it is not healthy. */
function getVolumeFault(volume: VolumeFigures | undefined): Status | undefined {
  if (!volume) return UNKNOWN
  if (!volume.role) return status('failed', 'volumeDown')
  const note = `DRBD: ${volume.disk}`
  if (volume.disk === 'Diskless' || volume.disk === 'Failed') return status('failed', 'diskFailed', note)
  if (volume.blocked) return status('failed', 'blocked')
  return volume.disk === 'UpToDate' ? undefined : status('degraded', 'outOfSync', note)
}

function describeSharedDisk({ resource, nodes }: Context): Description {
  const { state, message } = resource
  const notMounted = status('stopped', 'notMounted')
  const states: Record<string, Status> = {
    Running: status('well', 'mounted'),
    Starting: status('moving', 'mounting'),
    Stopping: status('moving', 'unmounting'),
    Stopped: notMounted,
    Failed: status('failed', 'failed'),
  }
  const disk = states[state] ?? UNKNOWN
  const condition = state === 'Running' && message ? 'degraded' : disk.condition
  return {
    primary: '',
    shared: { ...disk, condition, note: message },
    replicas: nodes.map((node) => ({ node, disk: node === resource.node ? disk : notMounted })),
  }
}

/**
 * Return the conditions of the lines at one node: toward the previous node, toward the next node, and to its
 * own disk. A line that serves several replicas has the best of their conditions, so that a fault is drawn only
 * on the way to the replica that has it.
 */
export function getLinkSegments(
  { replicas, primary, shared }: Storage,
  node: string,
): Partial<Record<'before' | 'after' | 'own', Condition>> {
  const source = replicas.findIndex((replica) => replica.node === primary)
  const index = replicas.findIndex((replica) => replica.node === node)
  if (shared) return { own: replicas[index]?.disk.condition }
  if (source < 0) return {}
  const getBest = (served: readonly Replica[]) =>
    served
      .flatMap((replica) => replica.link?.condition ?? [])
      .sort(compareConditions)
      .at(-1)
  const getSegment = (next: number) => getBest(next > source ? replicas.slice(next) : replicas.slice(0, next))
  return {
    before: getSegment(index),
    after: getSegment(index + 1),
    own: index === source ? getBest(replicas) : replicas[index]?.link?.condition,
  }
}
