// The Ctrl-K search for pages, clusters, groups, nodes and addresses.
import '@mantine/spotlight/styles.css'
import { Spotlight, type SpotlightActionData, spotlight } from '@mantine/spotlight'
import IconHistory from '@tabler/icons-react/icons/IconHistory'
import IconSearch from '@tabler/icons-react/icons/IconSearch'
import { useMemo, useState } from 'react'
import { useLocation } from 'wouter'
import { HealthDot } from '../components/Health'
import { useI18n } from '../i18n/format'
import { PAGES } from '../pages'
import { getClusterCondition, getGroupRows, getNodeCondition } from '../state/health'
import { useSnapshot } from '../state/liveStore'
import { isUnreachable } from '../state/snapshot'
import { clusterPath, groupPath, nodePath } from '../state/url'
import { useVisitor } from '../state/visitor'

export const open = spotlight.open

export default function Search() {
  const { t } = useI18n()
  const [open, setOpen] = useState(false)
  return (
    <Spotlight.Root
      shortcut={['mod + K', '/']}
      scrollable
      maxHeight={420}
      attributes={{ content: { 'aria-label': t('layout.search') } }}
      onSpotlightOpen={() => setOpen(true)}
      onSpotlightClose={() => setOpen(false)}
    >
      {open && <SearchResults label={t('layout.search')} />}
    </Spotlight.Root>
  )
}

const MAX_RESULTS = 30

function SearchResults({ label }: { label: string }) {
  const { t } = useI18n()
  const [query, setQuery] = useState('')
  const [, navigate] = useLocation()
  const targets = useSearchTargets()
  const terms = query.toLowerCase().split(/\s+/).filter(Boolean)
  const matches = targets.filter(({ keywords = '', label: name = '' }) => {
    const text = `${name} ${keywords}`.toLowerCase()
    return terms.every((term) => text.includes(term))
  })
  return (
    <>
      <Spotlight.Search
        value={query}
        onChange={(event) => setQuery(event.currentTarget.value)}
        placeholder={t('layout.searchHint')}
        aria-label={label}
        leftSection={<IconSearch size={18} />}
      />
      <Spotlight.ActionsList>
        {matches.slice(0, MAX_RESULTS).map((action) => (
          <Spotlight.Action
            key={action.id}
            {...action}
            keywords={undefined}
            styles={{ actionDescription: { color: 'inherit', opacity: 1 } }}
          />
        ))}
        {terms.length > 0 && (
          <Spotlight.Action
            label={t('history.searchFor', { words: query })}
            leftSection={<IconHistory size={18} />}
            onClick={() => navigate(`/events?find=${encodeURIComponent(query)}`)}
          />
        )}
      </Spotlight.ActionsList>
    </>
  )
}

function useSearchTargets(): (SpotlightActionData & { keywords?: string })[] {
  const { t } = useI18n()
  const [, navigate] = useLocation()
  const { administrator } = useVisitor()
  const snapshot = useSnapshot()
  return useMemo(() => {
    const pages = PAGES.filter(
      (route) => (route.menu ?? route.view) && (administrator || !route.adminOnly),
    ).map((route) => ({
      id: route.path,
      label: t(`menu.${route.menu ?? route.view}`),
      leftSection: route.icon && <route.icon size={18} />,
      onClick: () => navigate(route.path),
    }))
    const groups = getGroupRows(snapshot).map((row) => ({
      id: `group ${row.key}`,
      label: row.displayName,
      description: [
        t('common.group'),
        row.cluster.name,
        row.businessGroup,
        row.view.active,
        ...row.details.addresses,
      ]
        .filter(Boolean)
        .join(' · '),
      keywords: [
        row.name,
        row.cluster.name,
        row.businessGroup,
        row.view.active,
        ...row.details.addresses,
      ].join(' '),
      leftSection: <HealthDot condition={row.condition} />,
      onClick: () => navigate(groupPath(row.cluster.id, row.name)),
    }))
    const clustersAndNodes = [...snapshot.clusters.values()].flatMap((cluster) => [
      {
        id: `cluster ${cluster.id}`,
        label: cluster.name,
        description: t('common.cluster'),
        leftSection: <HealthDot condition={getClusterCondition(cluster)} />,
        onClick: () => navigate(clusterPath(cluster.id)),
      },
      ...[...cluster.nodes.values()].map((node) => ({
        id: `node ${cluster.id}/${node.name}`,
        label: node.name,
        description: `${t('common.node')} · ${cluster.name}`,
        keywords: cluster.name,
        leftSection: <HealthDot condition={isUnreachable(cluster) ? 'silent' : getNodeCondition(node)} />,
        onClick: () => navigate(nodePath(cluster.id, node.name)),
      })),
    ])
    return [...pages, ...groups, ...clustersAndNodes]
  }, [snapshot, t, navigate, administrator])
}
