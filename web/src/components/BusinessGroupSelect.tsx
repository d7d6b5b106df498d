import { Select } from '@mantine/core'
import Folder from '@tabler/icons-react/icons/IconFolder'
import { useMemo } from 'react'
import { useWords } from '../i18n/format'
import { folders } from '../state/businessGroups'
import type { GroupRow } from '../state/health'
import { Dot } from './Health'

const STEP = 16

interface BusinessGroupsProps {
  rows: readonly GroupRow[]
  chosen: string
  choose: (path: string) => void
}

/** The tree of business groups, to choose one of them. Nothing where no group has a label for it. */
export function BusinessGroups({ rows, chosen, choose }: BusinessGroupsProps) {
  const { t } = useWords()
  const tree = useMemo(() => new Map(folders(rows).map((one) => [one.path, one])), [rows])
  if (!tree.size && !chosen) return null
  const paths = chosen && !tree.has(chosen) ? [...tree.keys(), chosen] : [...tree.keys()]
  return (
    <Select
      aria-label={t('overview.business')}
      placeholder={t('overview.business')}
      leftSection={<Folder size={16} />}
      data={paths}
      value={chosen || null}
      onChange={(path) => choose(path ?? '')}
      renderOption={({ option }) => {
        const folder = tree.get(option.value)
        if (!folder) return option.label
        return (
          <span className="row" style={{ flex: 1, paddingLeft: folder.depth * STEP }}>
            <Dot condition={folder.condition} />
            <span className="one-line" style={{ flex: 1 }}>
              {folder.name}
            </span>
            <span className="quiet small">{folder.count}</span>
          </span>
        )
      }}
      searchable
      clearable
      w={{ base: '100%', xs: 220 }}
    />
  )
}
