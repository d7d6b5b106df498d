// The objects that a cluster stores for a group: the settings of its resources and monitors, with their exit
// codes and output.
import { keepPreviousData, useQuery } from '@tanstack/react-query'
import { rpc } from '../api/client'
import { Consistency, type GroupView, Resources } from '../generated/hasys/v1/api_pb'
import type {
  Event,
  Group,
  Metadata,
  Monitor,
  Object$,
  ResourceStatus,
} from '../generated/hasys/v1/objects_pb'
import type { Cluster } from './snapshot'

export interface Resource {
  readonly kind: string
  readonly name: string
  readonly labels?: Readonly<Record<string, string>>
  readonly uid?: string
  /** For a disk: its directory, mount point or PostgreSQL cluster. */
  readonly path?: string
  readonly after: readonly string[]
  readonly status?: ResourceStatus
}

export interface GroupObjects {
  readonly group?: Group
  readonly resources: readonly Resource[]
  readonly monitors: readonly Monitor[]
  readonly events: readonly Event[]
}

/** Fetch the objects of a group, and refetch them whenever the group changes. */
export function useGroupObjects(
  cluster: Cluster,
  view: GroupView | undefined,
  version: bigint,
): GroupObjects | undefined {
  const states = view?.resources
    .map((resource) => `${resource.name} ${resource.state} ${resource.message}`)
    .join()
  const consistency = cluster.view?.observed ? Consistency.Observed : Consistency.Linearizable
  const revision = [String(version), view?.phase, String(view?.epoch), states]
  return useQuery({
    queryKey: ['stored', cluster.id, view?.name, ...revision, consistency],
    queryFn: async () => {
      const group = view?.name ?? ''
      const [objects, events] = await Promise.all([
        rpc(Resources.method.list, { group, consistency }, cluster.id),
        rpc(Resources.method.list, { kind: 'Event', group, limit: 30, consistency }, cluster.id),
      ])
      return partitionObjects(objects.objects, events.objects, group)
    },
    enabled: view !== undefined,
    placeholderData: keepPreviousData,
    gcTime: 10_000,
  }).data
}

function partitionObjects(
  objects: readonly Object$[],
  events: readonly Object$[],
  name: string,
): GroupObjects {
  const result = { resources: [] as Resource[], monitors: [] as Monitor[], events: [] as Event[] }
  let group: Group | undefined
  for (const { kind } of objects) {
    if (kind.case === 'group' && kind.value.metadata?.name === name) group = kind.value
    else if (kind.case === 'monitor') result.monitors.push(kind.value)
    else if (kind.value && 'spec' in kind.value && kind.value.spec && 'after' in kind.value.spec) {
      const { metadata, spec, status } = kind.value as {
        metadata?: Metadata
        spec: { after: string[]; path?: string; mountPoint?: string; cluster?: string }
        status?: ResourceStatus
      }
      result.resources.push({
        kind: toKindName(kind.case),
        name: metadata?.name ?? '',
        labels: metadata?.labels,
        uid: metadata?.uid,
        path: spec.path ?? spec.mountPoint ?? spec.cluster,
        after: spec.after,
        status,
      })
    }
  }
  for (const { kind } of events) if (kind.case === 'event') result.events.push(kind.value)
  return { ...result, group }
}

/**
 * Convert a field name to the kind as status output and manifests spell it, for example virtualIp to
 * VirtualIP.
 */
export function toKindName(fieldName: string): string {
  const special: Record<string, string> = { virtualIp: 'VirtualIP', postgresql: 'PostgreSQL' }
  return special[fieldName] ?? fieldName.charAt(0).toUpperCase() + fieldName.slice(1)
}
