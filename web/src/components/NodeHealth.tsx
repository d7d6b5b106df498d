import type { NodeView } from '../generated/hasys/v1/api_pb'
import { useI18n } from '../i18n/format'
import { getNodeCondition } from '../state/health'
import { Health } from './Health'

/** Show the health of a node, labeled with its own state. `unreachable` refers to the node's cluster. */
export function NodeHealth({ node, unreachable }: { node: NodeView; unreachable?: boolean }) {
  const { t, translateLabel } = useI18n()
  const condition = unreachable ? 'silent' : getNodeCondition(node)
  const text =
    condition === 'silent' ? undefined : condition === 'alone' ? t('nodes.alone') : translateLabel(node.state)
  return <Health condition={condition}>{text}</Health>
}
