// What the person may do in a cluster: it says so itself, and checks each call.
import { useQuery } from '@tanstack/react-query'
import { rpc } from '../api/client'
import { Status } from '../generated/hasys/v1/api_pb'
import { useCluster } from './liveStore'

const REFETCH_INTERVAL_MS = 60_000

export interface UserPermissions {
  /** Moves, pauses, stops. */
  operate: boolean
  /** Changes settings. */
  edit: boolean
  /** What could destroy data, members, certificates. */
  administer: boolean
}

const NO_PERMISSIONS: UserPermissions = { operate: false, edit: false, administer: false }

/** Of a group; without one, of the whole cluster. */
export function usePermissions(cluster: string, group = ''): UserPermissions {
  const response = useQuery({
    queryKey: ['rights', cluster, group],
    queryFn: () => rpc(Status.method.get, { group }, cluster),
    staleTime: REFETCH_INTERVAL_MS,
    refetchInterval: REFETCH_INTERVAL_MS,
    retry: false,
  }).data
  const outdated = useCluster(cluster)?.outdated // such a one tells no role, and lets nobody act
  if (!response || outdated) return NO_PERMISSIONS
  const role = group ? response.groups.find((view) => view.name === group)?.role : response.cluster?.role
  return getPermissions(role)
}

/** An administrator's certificate has no role: it may do everything. */
export function getPermissions(role: string | undefined): UserPermissions {
  if (role === undefined) return NO_PERMISSIONS
  const rank = ['Viewer', 'Operator', 'Editor', 'Administrator'].indexOf(role || 'Administrator')
  return { operate: rank >= 1, edit: rank >= 2, administer: rank >= 3 }
}
