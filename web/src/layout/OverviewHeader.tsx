import { TextInput, Title } from '@mantine/core'
import { useDebouncedCallback } from '@mantine/hooks'
import IconSearch from '@tabler/icons-react/icons/IconSearch'
import type { TFunction } from 'i18next'
import { useEffect, useMemo, useState } from 'react'
import { Link, useLocation } from 'wouter'
import { useI18n } from '../i18n/format'
import { PAGES } from '../pages'
import { isInBusinessGroup } from '../state/businessGroups'
import { CONDITIONS, getGroupRows, needsAttention } from '../state/health'
import { useSnapshot } from '../state/liveStore'
import { type Counts, countRows } from '../state/overview'
import { useUrlParam } from '../state/url'
import classes from './OverviewHeader.module.css'

/** Render what all views of the overview share: the headline, the choice of the view, and the search. */
export function OverviewHeader() {
  const { t } = useI18n()
  const snapshot = useSnapshot()
  const [path] = useLocation()
  const [query, setQuery] = useUrlParam('find')
  const [businessGroup] = useUrlParam('business')
  const counts = useMemo(
    () => countRows(getGroupRows(snapshot).filter((row) => isInBusinessGroup(row, businessGroup))),
    [snapshot, businessGroup],
  )
  const search = query && `?${new URLSearchParams({ find: query })}`
  return (
    <div className={`stack ${classes.header}`}>
      <Headline counts={counts} loaded={snapshot.time > 0} />
      <div className="row wrap apart">
        <ul className={classes.views} aria-label={t('menu.views')}>
          {PAGES.filter((route) => route.view).map(({ path: href, view }) => (
            <li key={href}>
              <Link href={href + search} aria-current={href === path ? 'page' : undefined}>
                {t(`menu.${view}`)}
              </Link>
            </li>
          ))}
        </ul>
        <SearchInput key={path} query={query} onChange={setQuery} />
      </div>
    </div>
  )
}

/** The maximum number of sentences in the headline. The counters below it show the rest. */
const MAX_HEADLINE_SENTENCES = 2

/** Describe groups that are all either healthy or stopped on purpose. */
function describeCalmState({ well, stopped }: Counts, t: TFunction): string {
  if (!stopped) return t('overview.well', { count: well })
  const stoppedText = t('overview.stopped', { count: stopped })
  return well ? `${t('overview.someWell', { count: well })} ${stoppedText}` : stoppedText
}

/** Summarize the health of all groups in a headline. */
function Headline({ counts, loaded }: { counts: Counts; loaded: boolean }) {
  const { t } = useI18n()
  const problems = (['failed', 'degraded', 'alone', 'silent', 'moving'] as const).filter(
    (condition) => counts[condition] > 0,
  )
  const total = CONDITIONS.reduce((sum, condition) => sum + counts[condition], counts.cared)
  const [worst] = problems
  const text =
    !loaded || !total
      ? t('menu.overview')
      : problems.length
        ? problems
            .slice(0, MAX_HEADLINE_SENTENCES)
            .map((condition) => t(`overview.${condition}`, { count: counts[condition] }))
            .join(' ')
        : counts.cared
          ? t('overview.acknowledged', { count: counts.cared })
          : describeCalmState(counts, t)
  return (
    <Title
      order={1}
      size="h3"
      aria-live="polite"
      data-health={worst}
      c={worst && needsAttention(worst) ? 'var(--health)' : undefined}
    >
      {text}
    </Title>
  )
}

function SearchInput({ query, onChange }: { query: string; onChange: (query: string) => void }) {
  const { t } = useI18n()
  const [text, setText] = useState(query)
  // The menu's link to the overview clears the search.
  useEffect(() => {
    if (!query) setText('')
  }, [query])
  const debouncedChange = useDebouncedCallback(onChange, 150)
  return (
    <TextInput
      type="search"
      leftSection={<IconSearch size={16} />}
      placeholder={t('overview.find')}
      aria-label={t('overview.find')}
      value={text}
      onChange={(event) => {
        setText(event.currentTarget.value)
        debouncedChange(event.currentTarget.value)
      }}
      w={{ base: '100%', xs: 260 }}
    />
  )
}
