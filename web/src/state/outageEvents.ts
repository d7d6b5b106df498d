// The events that the manager records about outages. A cluster that is down records none itself.
import { useQuery } from '@tanstack/react-query'
import { rpc } from '../api/client'
import { Past } from '../generated/hasys/manager/v1/manager_pb'
import type { Event } from '../generated/hasys/v1/objects_pb'

const REASONS = [
  'MajorityLost',
  'MajorityRestored',
  'ClusterSilent',
  'ClusterHeard',
  'GroupDown',
  'GroupUnknown',
  'GroupWithoutMajority',
  'GroupNotRedundant',
  'GroupRecovered',
]
const LIMIT = 20
const REFRESH_MS = 5000

/** Return the latest outage events of a cluster, or of one of its groups, newest first. */
export function useOutageEvents(cluster: string, group = ''): readonly Event[] {
  const subject = group ? `group:${cluster}/${group}` : `cluster:${cluster}`
  const text = [subject, ...REASONS.map((reason) => `reason:${reason}`)].join(' ')
  const { data } = useQuery({
    queryKey: ['outageEvents', subject],
    queryFn: () => rpc(Past.method.events, { text, limit: LIMIT }),
    refetchInterval: REFRESH_MS,
  })
  return data?.events.flatMap(({ event }) => event ?? []) ?? []
}
