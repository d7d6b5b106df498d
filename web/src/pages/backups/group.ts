import type { GroupView } from '../../generated/hasys/v1/api_pb'
import { chooseCommandNode, getRespondingNodes } from '../../state/recovery'
import type { Cluster } from '../../state/snapshot'

export interface GroupProps {
  cluster: Cluster
  view: GroupView
}

/** Return where a data command runs. Only the group's own nodes have the secrets of its repository. */
export function getTaskTarget({ cluster, view }: GroupProps): { cluster: string; node: string } {
  const own = getRespondingNodes(cluster).filter((node) => node in view.nodes || node in view.hindered)
  const preferred = own.includes(view.active) ? view.active : own[0]
  return { cluster: cluster.id, node: chooseCommandNode(cluster, preferred) }
}
