import { clusterPath, nodePath } from '../../state/url'

export const addNodePath = (cluster: string) => `${clusterPath(cluster)}/add-node`
export const patchPath = (cluster: string) => `${clusterPath(cluster)}/patch`
export const policyPath = (cluster: string) => `${clusterPath(cluster)}/policy`
export const backupPath = (cluster: string) => `${clusterPath(cluster)}/backup`
export const replaceNodePath = (cluster: string, node: string) => `${nodePath(cluster, node)}/replace`

/** Return the path of the page that follows a new machine. Without `task`, the page looks for the latest one. */
export function joinPath(cluster: string, node: string, task?: { node: string; id: string }): string {
  return `${nodePath(cluster, node)}/join${task ? `?${new URLSearchParams({ on: task.node, task: task.id })}` : ''}`
}
