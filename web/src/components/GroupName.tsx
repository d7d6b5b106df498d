import { displayName } from '../state/displayName'
import { useCluster } from '../state/liveStore'

/** Return the display name of a group. A group that no longer exists has only its technical name. */
export function useGroupName(cluster: string, group: string): string {
  return displayName(group, useCluster(cluster)?.groups.get(group)?.labels)
}

/** Render the display name of a group, with its technical name as a tooltip. */
export function GroupName({ cluster, group }: { cluster: string; group: string }) {
  const name = useGroupName(cluster, group)
  return name === group ? name : <span title={group}>{name}</span>
}
