import { useQuery } from '@tanstack/react-query'
import { rpc } from '../api/client'
import { Consistency, Resources } from '../generated/hasys/v1/api_pb'

/** `APPLICATIONS` in hasys/model/cluster_level.py. */
const PREPARATION_LEVEL = 31

/** Return whether the cluster can give a node the software of its groups. A manager also serves older clusters. */
export function useCanPrepare(cluster: string, enabled = true): boolean {
  const { data } = useQuery({
    queryKey: ['level', cluster],
    queryFn: () => rpc(Resources.method.list, { kind: 'Cluster', consistency: Consistency.Stale }, cluster),
    enabled,
  })
  const kind = data?.objects[0]?.kind
  return enabled && kind?.case === 'cluster' && (kind.value.status?.level ?? 0) >= PREPARATION_LEVEL
}
