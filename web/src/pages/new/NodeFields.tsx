import { Checkbox, Radio } from '@mantine/core'
import { getEligibleNodes } from '../../form/nodes'
import { useI18n } from '../../i18n/format'
import type { Cluster } from '../../state/snapshot'

interface NodeFieldProps {
  cluster: Cluster
  /** The node that has the data. There is no default, because a wrong choice would replicate the wrong data. */
  source: string
}

export function SourceNodeField({
  cluster,
  source,
  onChange,
}: NodeFieldProps & { onChange: (node: string) => void }) {
  const { t } = useI18n()
  return (
    <Radio.Group
      label={t('new.source')}
      description={t('new.sourceHint')}
      withAsterisk
      value={source}
      onChange={onChange}
    >
      <div className="row wrap" style={{ gap: '8px 24px', marginTop: 8 }}>
        {getEligibleNodes(cluster)
          .sort()
          .map((node) => (
            <Radio key={node} value={node} label={node} />
          ))}
      </div>
    </Radio.Group>
  )
}

/** Return the nodes of a new group, starting with the one that has the data. */
export const getGroupNodes = (cluster: Cluster, source: string, excluded: readonly string[]) => [
  source,
  ...getEligibleNodes(cluster).filter((node) => node !== source && !excluded.includes(node)),
]

interface StandbyNodesFieldProps extends NodeFieldProps {
  excluded: readonly string[]
  onChange: (excluded: string[]) => void
}

/** Render the choice of the other nodes. With only one other node, there is nothing to choose. */
export function StandbyNodesField({ cluster, source, excluded, onChange }: StandbyNodesFieldProps) {
  const { t } = useI18n()
  const others = getEligibleNodes(cluster).filter((node) => node !== source)
  if (!source || (others.length < 2 && !excluded.length)) return null
  return (
    <Checkbox.Group
      label={t('new.standbys')}
      value={others.filter((node) => !excluded.includes(node))}
      onChange={(selected) => onChange(others.filter((node) => !selected.includes(node)))}
    >
      <div className="row wrap" style={{ gap: '8px 24px', marginTop: 8 }}>
        {others.map((node) => (
          <Checkbox key={node} value={node} label={node} />
        ))}
      </div>
    </Checkbox.Group>
  )
}
