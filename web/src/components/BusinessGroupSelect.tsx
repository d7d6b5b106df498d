import { Select } from '@mantine/core'
import IconFolder from '@tabler/icons-react/icons/IconFolder'
import { useMemo } from 'react'
import { useI18n } from '../i18n/format'
import { listBusinessGroups } from '../state/businessGroups'
import type { GroupRow } from '../state/health'
import { HealthDot } from './Health'

const INDENT_PX = 16

interface BusinessGroupSelectProps {
  rows: readonly GroupRow[]
  selected: string
  onSelect: (path: string) => void
}

/** Render a selector with the tree of business groups. Render nothing if no group has the label. */
export default function BusinessGroupSelect({ rows, selected, onSelect }: BusinessGroupSelectProps) {
  const { t } = useI18n()
  const tree = useMemo(() => new Map(listBusinessGroups(rows).map((entry) => [entry.path, entry])), [rows])
  if (!tree.size && !selected) return null
  const paths = selected && !tree.has(selected) ? [...tree.keys(), selected] : [...tree.keys()]
  return (
    <Select
      aria-label={t('overview.business')}
      placeholder={t('overview.business')}
      leftSection={<IconFolder size={16} />}
      data={paths}
      value={selected || null}
      onChange={(path) => onSelect(path ?? '')}
      renderOption={({ option }) => {
        const businessGroup = tree.get(option.value)
        if (!businessGroup) return option.label
        return (
          <span className="row" style={{ flex: 1, paddingLeft: businessGroup.depth * INDENT_PX }}>
            <HealthDot condition={businessGroup.condition} />
            <span className="one-line" style={{ flex: 1 }}>
              {businessGroup.name}
            </span>
            <span className="quiet small">{businessGroup.count}</span>
          </span>
        )
      }}
      searchable
      clearable
      w={{ base: '100%', xs: 220 }}
    />
  )
}
