// The user's permissions in a cluster. The cluster reports them and also checks every call.
import { useQuery } from '@tanstack/react-query'
import { rpc } from '../api/client'
import { Status } from '../generated/hasys/v1/api_pb'
import { useCluster } from './liveStore'

const REFETCH_INTERVAL_MS = 60_000

export interface UserPermissions {
  /** May move, pause and stop groups. */
  operate: boolean
  /** May change settings. */
  edit: boolean
  /** May make every call. `rpc` asks for the password when a call needs it. */
  administer: boolean
}

const NO_PERMISSIONS: UserPermissions = { operate: false, edit: false, administer: false }

/** Return the user's permissions for a group, or for the whole cluster if `group` is empty. */
export function usePermissions(cluster: string, group = ''): UserPermissions {
  const live = useCluster(cluster)
  const response = useQuery({
    // The live role and ceiling are in the key, so that a change of either takes effect at once.
    queryKey: ['rights', cluster, group, live?.role, live?.ceiling],
    queryFn: () => rpc(Status.method.get, { group }, cluster),
    staleTime: REFETCH_INTERVAL_MS,
    refetchInterval: REFETCH_INTERVAL_MS,
    retry: false,
  }).data
  if (!response || live?.outdated) return NO_PERMISSIONS // An outdated cluster allows no actions.
  const role = group ? response.groups.find((view) => view.name === group)?.role : response.cluster?.role
  return getPermissions(role)
}

/** Return the permissions of a role. The role in the whole cluster is empty for a user who has roles only in some groups. */
export function getPermissions(role: string | undefined): UserPermissions {
  if (!role) return NO_PERMISSIONS
  const rank = ['Viewer', 'Operator', 'Editor', 'Administrator'].indexOf(role)
  return { operate: rank >= 1, edit: rank >= 2, administer: rank >= 3 }
}
