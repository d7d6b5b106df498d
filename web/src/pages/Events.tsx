import { Button, Center, Loader, SegmentedControl, Title } from '@mantine/core'
import { keepPreviousData, useInfiniteQuery, useQuery } from '@tanstack/react-query'
import { useCallback, useEffect, useMemo, useState } from 'react'
import { rpc } from '../api/client'
import { EventFilters } from '../components/history/EventFilters'
import { EventHistogram } from '../components/history/EventHistogram'
import { EventSearch } from '../components/history/EventSearch'
import { EventThreads } from '../components/history/EventThreads'
import { ExportMenu } from '../components/history/ExportMenu'
import { RetentionSettings } from '../components/history/RetentionSettings'
import { StoredEvents } from '../components/history/StoredEvents'
import { Past, type PastEvent } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'
import {
  formatRange,
  getEventKey,
  groupIntoThreads,
  mergeHistory,
  parseRange,
  RANGE_PRESETS,
  toggleSearchTerm,
} from '../state/eventHistory'
import { useLatestEventKey } from '../state/latestEvent'
import { getManagerTime } from '../state/liveStore'
import { useUrlParam } from '../state/url'
import classes from './Events.module.css'

/** Within this distance from the top, the user is assumed not to be reading older events. */
const SCROLL_THRESHOLD_PX = 120
const NO_EVENTS: PastEvent[] = []

/** Render the searchable event history. New events appear at the top. */
export default function Events() {
  const { t } = useI18n()
  const [searchText, setSearchText] = useUrlParam('find')
  const [range, setRange] = useUrlParam('time')
  const [highlightedKey] = useUrlParam('open')
  const [exportError, setExportError] = useState<Error>()
  const latestEventKey = useLatestEventKey()
  const buildRequest = () => {
    const { from, until } = parseRange(range, getManagerTime())
    return {
      text: searchText,
      from: from ? toTimestamp(from) : undefined,
      until: until ? toTimestamp(until) : undefined,
    }
  }
  const pages = useInfiniteQuery({
    queryKey: ['past', 'events', searchText, range],
    queryFn: ({ pageParam }) => rpc(Past.method.events, { ...buildRequest(), after: pageParam }),
    initialPageParam: '',
    getNextPageParam: (last) => last.after || undefined,
    placeholderData: keepPreviousData,
  })
  const newest = useQuery({
    queryKey: ['past', 'newest', searchText, range, latestEventKey],
    queryFn: () => rpc(Past.method.events, buildRequest()),
    placeholderData: (previous, query) =>
      query?.queryKey[2] === searchText && query.queryKey[3] === range ? previous : undefined,
    enabled: !pages.isPending,
  })
  // The histogram covers the whole range, so it is not refetched for every new event.
  const histogram = useQuery({
    queryKey: ['past', 'bars', searchText, range],
    queryFn: () => rpc(Past.method.events, { ...buildRequest(), counts: true, limit: 1 }),
    placeholderData: keepPreviousData,
    refetchInterval: 60_000,
  })
  const older = useMemo(() => pages.data?.pages.flatMap((page) => page.events) ?? [], [pages.data])
  const recent = pages.isPlaceholderData ? NO_EVENTS : (newest.data?.events ?? NO_EVENTS)
  const [events, pendingCount, showPending] = useBufferedEvents(
    recent,
    older,
    `${searchText} ${range}`,
    pages.refetch,
  )
  const threads = useMemo(() => groupIntoThreads(events), [events])
  const error = pages.error ?? newest.error ?? exportError
  const custom = range && !RANGE_PRESETS.includes(range)
  return (
    <div className="stack">
      <header className="row wrap apart">
        <Title order={1} size="h3">
          {t('menu.events')}
        </Title>
        <div className="row wrap">
          <StoredEvents />
          <RetentionSettings />
          <ExportMenu getRequest={buildRequest} onError={setExportError} />
        </div>
      </header>
      <EventSearch query={searchText} onSearch={setSearchText} />
      {error && (
        <p role="alert" className="warn">
          {error.message}
        </p>
      )}
      <div className="row wrap apart" style={{ alignItems: 'flex-end' }}>
        <SegmentedControl
          aria-label={t('history.range')}
          size="xs"
          value={custom ? 'custom' : range || 'all'}
          onChange={(value) => value !== 'custom' && setRange(value === 'all' ? '' : value)}
          data={[
            ...RANGE_PRESETS.map((preset) => ({ value: preset, label: t(`history.last_${preset}`) })),
            { value: 'all', label: t('history.all') },
            ...(custom ? [{ value: 'custom', label: t('history.custom') }] : []),
          ]}
        />
        <EventFilters query={searchText} range={range} onSearch={setSearchText} onRange={setRange} />
      </div>
      <EventHistogram
        bars={histogram.data?.bars ?? []}
        onSelect={(from, until) => setRange(formatRange(from, until))}
      />
      {pendingCount > 0 && (
        <Button className={classes.waiting} radius="xl" onClick={showPending}>
          {t('history.new', { count: pendingCount })}
        </Button>
      )}
      {threads.length > 0 && (
        <EventThreads
          threads={threads}
          highlightedKey={highlightedKey}
          onFilter={(field, value) => setSearchText(toggleSearchTerm(searchText, field, value))}
        />
      )}
      {!threads.length && !pages.isPending && !error && (
        <Center className="quiet">{t('history.none')}</Center>
      )}
      {pages.isPending && (
        <Center>
          <Loader role="img" aria-label={t('layout.loading')} />
        </Center>
      )}
      {pages.hasNextPage && (
        <Button variant="default" loading={pages.isFetchingNextPage} onClick={() => pages.fetchNextPage()}>
          {t('history.older')}
        </Button>
      )}
    </div>
  )
}

/**
 * Return the events to show. New events appear immediately if the user is at the top of the page, and
 * otherwise on request.
 */
function useBufferedEvents(newest: PastEvent[], older: PastEvent[], searchKey: string, refetch: () => void) {
  const [shown, setShown] = useState({ searchKey, recent: newest })
  const recent = shown.searchKey === searchKey ? shown.recent : NO_EVENTS
  const pendingCount = useMemo(() => {
    const knownKeys = new Set([...older, ...recent].map(getEventKey))
    return newest.filter((entry) => !knownKeys.has(getEventKey(entry))).length
  }, [newest, older, recent])
  const showPending = useCallback(() => {
    setShown({ searchKey, recent: newest })
    const knownKeys = new Set(older.map(getEventKey))
    if (older.length && newest.length && !newest.some((entry) => knownKeys.has(getEventKey(entry)))) refetch()
  }, [newest, older, searchKey, refetch])
  useEffect(() => {
    if (pendingCount && window.scrollY < SCROLL_THRESHOLD_PX) showPending()
  }, [pendingCount, showPending])
  const events = useMemo(() => mergeHistory(recent, older), [recent, older])
  const showAndScrollUp = () => {
    showPending()
    window.scrollTo({ top: 0 })
  }
  return [events, pendingCount, showAndScrollUp] as const
}

function toTimestamp(milliseconds: number) {
  return { seconds: BigInt(Math.floor(milliseconds / 1000)), nanos: (milliseconds % 1000) * 1_000_000 }
}
