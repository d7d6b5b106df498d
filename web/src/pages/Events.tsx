import { Button, Center, Loader, SegmentedControl, Title } from '@mantine/core'
import { useDebouncedValue } from '@mantine/hooks'
import { keepPreviousData, useInfiniteQuery, useQuery } from '@tanstack/react-query'
import { useCallback, useEffect, useMemo, useState } from 'react'
import { ask } from '../api/client'
import { Bars } from '../components/history/EventHistogram'
import { SearchLine } from '../components/history/EventSearch'
import { Stories } from '../components/history/EventThreads'
import { Export } from '../components/history/ExportMenu'
import { Kept } from '../components/history/RetentionSettings'
import { Past, type PastEvent } from '../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../i18n/format'
import { joined, keyOf, RANGES, readRange, showRange, stories, toggled } from '../state/eventHistory'
import { managerTime, usePicture } from '../state/liveStore'
import { useAddress } from '../state/url'
import classes from './Events.module.css'

/** Pixels from the top within which nobody is reading further down. */
const TOP = 120
const NONE: PastEvent[] = []

/** Everything that happened, found by one line; what is new comes in at the top. */
export default function Events() {
  const { t, said } = useWords()
  const [line, setLine] = useAddress('find')
  const [range, setRange] = useAddress('time')
  const [meant] = useAddress('open')
  const [trouble, setTrouble] = useState<Error>()
  const news = useNews()
  const search = () => {
    const { from, until } = readRange(range, managerTime())
    return { text: line, from: from ? stamp(from) : undefined, until: until ? stamp(until) : undefined }
  }
  const pages = useInfiniteQuery({
    queryKey: ['past', 'events', line, range],
    queryFn: ({ pageParam }) => ask(Past.method.events, { ...search(), after: pageParam }),
    initialPageParam: '',
    getNextPageParam: (last) => last.after || undefined,
    placeholderData: keepPreviousData,
  })
  const newest = useQuery({
    queryKey: ['past', 'newest', line, range, news],
    queryFn: () => ask(Past.method.events, search()),
    placeholderData: (before, query) =>
      query?.queryKey[2] === line && query.queryKey[3] === range ? before : undefined,
    enabled: !pages.isPending,
  })
  // They are counted over the whole time: not with each event.
  const counted = useQuery({
    queryKey: ['past', 'bars', line, range],
    queryFn: () => ask(Past.method.events, { ...search(), counts: true, limit: 1 }),
    placeholderData: keepPreviousData,
    refetchInterval: 60_000,
  })
  const older = useMemo(() => pages.data?.pages.flatMap((one) => one.events) ?? [], [pages.data])
  const fresh = pages.isPlaceholderData ? NONE : (newest.data?.events ?? NONE)
  const [events, waiting, show] = useCalmly(fresh, older, `${line} ${range}`, pages.refetch)
  const told = useMemo(() => stories(events), [events])
  const error = pages.error ?? newest.error ?? trouble
  const custom = range && !RANGES.includes(range)
  return (
    <div className="stack">
      <header className="row wrap apart">
        <Title order={1} size="h3">
          {t('menu.events')}
        </Title>
        <div className="row">
          <Kept />
          <Export search={search} failed={setTrouble} />
        </div>
      </header>
      <SearchLine line={line} search={setLine} />
      {error && (
        <p role="alert" className="warn">
          {said(error.message)}
        </p>
      )}
      <div className="row wrap apart">
        <SegmentedControl
          aria-label={t('past.range')}
          size="xs"
          value={custom ? 'custom' : range || 'all'}
          onChange={(value) => value !== 'custom' && setRange(value === 'all' ? '' : value)}
          data={[
            ...RANGES.map((one) => ({ value: one, label: t(`past.last_${one}`) })),
            { value: 'all', label: t('past.all') },
            ...(custom ? [{ value: 'custom', label: t('past.custom') }] : []),
          ]}
        />
      </div>
      <Bars bars={counted.data?.bars ?? []} choose={(from, until) => setRange(showRange(from, until))} />
      {waiting > 0 && (
        <Button className={classes.waiting} radius="xl" onClick={show}>
          {t('past.new', { count: waiting })}
        </Button>
      )}
      {told.length > 0 && (
        <Stories
          stories={told}
          meant={meant}
          filter={(field, value) => setLine(toggled(line, field, value))}
        />
      )}
      {!told.length && !pages.isPending && !error && <Center className="quiet">{t('past.none')}</Center>}
      {pages.isPending && (
        <Center>
          <Loader aria-label={t('frame.loading')} />
        </Center>
      )}
      {pages.hasNextPage && (
        <Button variant="default" loading={pages.isFetchingNextPage} onClick={() => pages.fetchNextPage()}>
          {t('past.older')}
        </Button>
      )}
    </div>
  )
}

/** Changes a moment after something has happened anywhere: then the manager has written it down. */
function useNews(): string {
  const { clusters } = usePicture()
  const last = [...clusters.values()].map((one) => `${one.id}/${one.events.at(-1)?.metadata?.name}`).join()
  return useDebouncedValue(last, 700)[0]
}

/** The events to show: new ones at once for somebody at the top, and when he asks for them if he reads further down. */
function useCalmly(newest: PastEvent[], older: PastEvent[], search: string, again: () => void) {
  const [shown, setShown] = useState({ search, fresh: newest })
  const fresh = shown.search === search ? shown.fresh : NONE
  const waiting = useMemo(() => {
    const known = new Set([...older, ...fresh].map(keyOf))
    return newest.filter((one) => !known.has(keyOf(one))).length
  }, [newest, older, fresh])
  const show = useCallback(() => {
    setShown({ search, fresh: newest })
    const known = new Set(older.map(keyOf))
    if (older.length && newest.length && !newest.some((one) => known.has(keyOf(one)))) again()
  }, [newest, older, search, again])
  useEffect(() => {
    if (waiting && window.scrollY < TOP) show()
  }, [waiting, show])
  const events = useMemo(() => joined(fresh, older), [fresh, older])
  const showAndRise = () => {
    show()
    window.scrollTo({ top: 0 })
  }
  return [events, waiting, showAndRise] as const
}

function stamp(milliseconds: number) {
  return { seconds: BigInt(Math.floor(milliseconds / 1000)), nanos: (milliseconds % 1000) * 1_000_000 }
}
