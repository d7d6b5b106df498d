// The queries that the pages about nodes share.
import { useQueries, useQuery } from '@tanstack/react-query'
import { rpc } from '../../api/client'
import { type DescribeNodeResponse, Nodes, type Task, Tasks } from '../../generated/hasys/v1/api_pb'
import { isNodeRunning } from '../../state/servers'
import type { Cluster } from '../../state/snapshot'
import { isFinished } from '../../state/tasks'

export const POLL_MS = 1000
const SLOW_POLL_MS = 10_000

export interface NodeDetails {
  /** The last response of each node, in the order of their names. A node that is down keeps its last one. */
  all: DescribeNodeResponse[]
  /** The nodes that responded to the last request. */
  responding: DescribeNodeResponse[]
  isLoading: boolean
}

/** Query each node for the facts that only its machine has. */
export function useNodeDetails(cluster: Cluster, interval = SLOW_POLL_MS): NodeDetails {
  const nodes = [...cluster.nodes.values()].sort((a, b) => a.name.localeCompare(b.name))
  const results = useQueries({
    queries: nodes.map((node) => ({
      queryKey: ['nodeDetails', cluster.id, node.name],
      queryFn: () => rpc(Nodes.method.describe, { node: node.name }, cluster.id),
      refetchInterval: interval,
      retry: false,
    })),
  })
  return {
    all: results.flatMap((result) => result.data ?? []),
    responding: results.flatMap((result) => (result.data && !result.isError ? [result.data] : [])),
    isLoading: results.some((result, index) => !result.isFetched && isNodeRunning(nodes[index])),
  }
}

/**
 * Return the voter on which to run an administrator's command, or an empty string if none responds. A voter
 * with the CA key is preferred, because members and backups need it.
 */
export function useAdminServer(cluster: Cluster, excluded = ''): string {
  const { responding } = useNodeDetails(cluster)
  const voters = responding.filter(({ node }) => {
    const view = cluster.nodes.get(node)
    return node !== excluded && view?.role === 'Voter' && (isNodeRunning(view) || !cluster.view?.quorum)
  })
  return (voters.find((details) => details.hasCaKey) ?? voters[0])?.node ?? ''
}

/** Follow a task until it ends, also while its node or the manager restarts. */
export function useTask(cluster: string, node: string, id: string): Task | undefined {
  return useQuery({
    queryKey: ['task', cluster, node, id],
    queryFn: () => rpc(Tasks.method.get, { node, id }, cluster),
    enabled: id !== '',
    refetchInterval: ({ state }) => (state.data && isFinished(state.data) ? false : POLL_MS),
    retry: false,
  }).data
}
