// What the person may do in a cluster: it says so itself, and checks each call.
import { useQuery } from '@tanstack/react-query'
import { ask } from '../api/client'
import { Status } from '../generated/hasys/v1/api_pb'
import { useCluster } from './liveStore'

const RENEWED = 60_000

export interface Rights {
  /** Moves, pauses, stops. */
  operate: boolean
  /** Changes settings. */
  edit: boolean
  /** What could destroy data, members, certificates. */
  administrate: boolean
}

const NONE: Rights = { operate: false, edit: false, administrate: false }

/** Of a group; without one, of the whole cluster. */
export function useRights(cluster: string, group = ''): Rights {
  const answer = useQuery({
    queryKey: ['rights', cluster, group],
    queryFn: () => ask(Status.method.get, { group }, cluster),
    staleTime: RENEWED,
    refetchInterval: RENEWED,
    retry: false,
  }).data
  const older = useCluster(cluster)?.older // such a one tells no role, and lets nobody act
  if (!answer || older) return NONE
  const role = group ? answer.groups.find((one) => one.name === group)?.role : answer.cluster?.role
  return rightsOf(role)
}

/** An administrator's certificate has no role: it may do everything. */
export function rightsOf(role: string | undefined): Rights {
  if (role === undefined) return NONE
  const rank = ['Viewer', 'Operator', 'Editor', 'Administrator'].indexOf(role || 'Administrator')
  return { operate: rank >= 1, edit: rank >= 2, administrate: rank >= 3 }
}
