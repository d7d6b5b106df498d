import type { NodeView } from '../generated/hasys/v1/api_pb'
import { useWords } from '../i18n/format'
import { nodeCondition } from '../state/health'
import { Health } from './Health'

/** How a node is, in its own words. `silent`: its cluster is not heard. */
export function NodeHealth({ node, silent }: { node: NodeView; silent?: boolean }) {
  const { t, said } = useWords()
  const condition = silent ? 'silent' : nodeCondition(node)
  const text =
    condition === 'silent' ? undefined : condition === 'alone' ? t('nodes.alone') : said(node.state)
  return <Health condition={condition}>{text}</Health>
}
