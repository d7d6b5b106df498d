// Ctrl-K: every page, cluster, group, node and address by a few letters.
import '@mantine/spotlight/styles.css'
import { Spotlight, type SpotlightActionData, spotlight } from '@mantine/spotlight'
import History from '@tabler/icons-react/icons/IconHistory'
import Magnifier from '@tabler/icons-react/icons/IconSearch'
import { useMemo, useState } from 'react'
import { useLocation } from 'wouter'
import { Dot } from '../components/Health'
import { useWords } from '../i18n/format'
import { PAGES } from '../pages'
import { clusterCondition, groupRows, nodeCondition } from '../state/health'
import { usePicture } from '../state/liveStore'
import { isSilent } from '../state/snapshot'
import { toCluster, toGroup, toNode } from '../state/url'
import { useVisitor } from '../state/visitor'

export const open = spotlight.open

export default function Search() {
  const { t } = useWords()
  const [open, setOpen] = useState(false)
  return (
    <Spotlight.Root
      shortcut={['mod + K', '/']}
      scrollable
      maxHeight={420}
      attributes={{ content: { 'aria-label': t('frame.search') } }}
      onSpotlightOpen={() => setOpen(true)}
      onSpotlightClose={() => setOpen(false)}
    >
      {open && <Found label={t('frame.search')} />}
    </Spotlight.Root>
  )
}

const MOST = 30

function Found({ label }: { label: string }) {
  const { t } = useWords()
  const [words, setWords] = useState('')
  const [, go] = useLocation()
  const places = usePlaces()
  const wanted = words.toLowerCase().split(/\s+/).filter(Boolean)
  const found = places.filter(({ keywords = '', label: name = '' }) => {
    const line = `${name} ${keywords}`.toLowerCase()
    return wanted.every((word) => line.includes(word))
  })
  return (
    <>
      <Spotlight.Search
        value={words}
        onChange={(event) => setWords(event.currentTarget.value)}
        placeholder={t('frame.searchHint')}
        aria-label={label}
        leftSection={<Magnifier size={18} />}
      />
      <Spotlight.ActionsList>
        {found.slice(0, MOST).map((action) => (
          <Spotlight.Action
            key={action.id}
            {...action}
            keywords={undefined}
            styles={{ actionDescription: { color: 'inherit', opacity: 1 } }}
          />
        ))}
        {wanted.length > 0 && (
          <Spotlight.Action
            label={t('past.searchFor', { words })}
            leftSection={<History size={18} />}
            onClick={() => go(`/events?find=${encodeURIComponent(words)}`)}
          />
        )}
      </Spotlight.ActionsList>
    </>
  )
}

function usePlaces(): (SpotlightActionData & { keywords?: string })[] {
  const { t } = useWords()
  const [, go] = useLocation()
  const { administrator } = useVisitor()
  const picture = usePicture()
  return useMemo(() => {
    const pages = PAGES.filter((one) => one.menu && (administrator || !one.administrator)).map((one) => ({
      id: one.path,
      label: t(`menu.${one.menu}`),
      leftSection: one.icon && <one.icon size={18} />,
      onClick: () => go(one.path),
    }))
    const groups = groupRows(picture).map((row) => ({
      id: `group ${row.key}`,
      label: row.name,
      description: [t('word.group'), row.cluster.name, row.business, row.view.active, ...row.news.addresses]
        .filter(Boolean)
        .join(' · '),
      keywords: [row.cluster.name, row.business, row.view.active, ...row.news.addresses].join(' '),
      leftSection: <Dot condition={row.condition} />,
      onClick: () => go(toGroup(row.cluster.id, row.name)),
    }))
    const rest = [...picture.clusters.values()].flatMap((cluster) => [
      {
        id: `cluster ${cluster.id}`,
        label: cluster.name,
        description: t('word.cluster'),
        leftSection: <Dot condition={clusterCondition(cluster)} />,
        onClick: () => go(toCluster(cluster.id)),
      },
      ...[...cluster.nodes.values()].map((node) => ({
        id: `node ${cluster.id}/${node.name}`,
        label: node.name,
        description: `${t('word.node')} · ${cluster.name}`,
        keywords: cluster.name,
        leftSection: <Dot condition={isSilent(cluster) ? 'silent' : nodeCondition(node)} />,
        onClick: () => go(toNode(cluster.id, node.name)),
      })),
    ])
    return [...pages, ...groups, ...rest]
  }, [picture, t, go, administrator])
}
