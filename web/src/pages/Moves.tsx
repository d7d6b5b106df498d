import { Anchor, Button, Center, Loader, Select, Title } from '@mantine/core'
import { useInfiniteQuery } from '@tanstack/react-query'
import { useEffect, useState } from 'react'
import { Link } from 'wouter'
import { rpc } from '../api/client'
import { GroupName } from '../components/GroupName'
import { MovesExport } from '../components/history/MovesExport'
import { MoveTimeline, MoveTimelineBar } from '../components/history/MoveTimeline'
import { type Move, Past } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'
import { displayName } from '../state/displayName'
import { useLatestEventKey } from '../state/latestEvent'
import { useSnapshot } from '../state/liveStore'
import { groupPath, useUrlParam } from '../state/url'
import classes from './Moves.module.css'

const FAILURE_REASONS = ['GroupFailed', 'GroupBlocked']

/**
 * Render the history of moves: when and why each group moved, how long the outage lasted, and how that time
 * was spent.
 */
export default function Moves() {
  const { t } = useI18n()
  const [filter, setFilter] = useUrlParam('group')
  const [cluster = '', group = ''] = filter.includes('/') ? filter.split('/') : ['', filter]
  const pages = useInfiniteQuery({
    queryKey: ['past', 'moves', cluster, group],
    queryFn: ({ pageParam }) => rpc(Past.method.moves, { cluster, group, after: pageParam }),
    initialPageParam: '',
    getNextPageParam: (last) => last.after || undefined,
    refetchInterval: 30_000,
  })
  const latestEventKey = useLatestEventKey()
  useEffect(() => {
    if (latestEventKey) void pages.refetch({ cancelRefetch: false })
  }, [latestEventKey, pages.refetch])
  const [exportError, setExportError] = useState<Error>()
  const error = pages.error ?? exportError
  const moves = pages.data?.pages.flatMap((page) => page.moves) ?? []
  return (
    <div className="stack">
      <header className="row wrap apart">
        <Title order={1} size="h3">
          {t('menu.moves')}
        </Title>
        <div className="row">
          <GroupFilter value={filter} onChange={setFilter} />
          <MovesExport cluster={cluster} group={group} onError={setExportError} />
        </div>
      </header>
      {error && (
        <p role="alert" className="warn">
          {error.message}
        </p>
      )}
      {moves.length > 0 && (
        <ol className={classes.all}>
          <li className={`${classes.line} ${classes.headings}`} aria-hidden>
            {['layout.time', 'common.group', 'moves.kind', 'moves.cause'].map((key) => (
              <span key={key}>{t(key)}</span>
            ))}
            <span className={classes.outage}>{t('moves.downtime')}</span>
            <span>{t('moves.phases')}</span>
          </li>
          {moves.map((move) => (
            <li key={`${move.cluster}/${move.group}/${move.epoch}/${move.begin?.seconds}`}>
              <MoveRow move={move} onSelect={() => setFilter(`${move.cluster}/${move.group}`)} />
            </li>
          ))}
        </ol>
      )}
      {moves.length > 0 && (
        <p className={`row wrap quiet small ${classes.legend}`}>
          {['alone', 'moving', 'well', 'failed'].map((health) => (
            <span key={health} data-health={health}>
              {t(`moves.phase_${health}`)}
            </span>
          ))}
          <span>{t('moves.phasesHint')}</span>
        </p>
      )}
      {!moves.length && pages.isSuccess && <Center className="quiet">{t('moves.none')}</Center>}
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

/** Render the choice of a group. `value` is CLUSTER/GROUP, and may name a group that no longer exists. */
function GroupFilter({ value, onChange }: { value: string; onChange: (value: string) => void }) {
  const { t } = useI18n()
  const { clusters } = useSnapshot()
  const options = [...clusters.values()].flatMap((cluster) =>
    [...cluster.groups].map(([name, group]) => ({
      value: `${cluster.id}/${name}`,
      label: displayName(name, group.labels) + (clusters.size > 1 ? ` (${cluster.name})` : ''),
    })),
  )
  if (value && !options.some((option) => option.value === value))
    options.push({ value, label: value.split('/').findLast(Boolean) ?? value })
  return (
    <Select
      aria-label={t('common.group')}
      placeholder={t('moves.everyGroup')}
      data={options}
      value={value || null}
      onChange={(selected) => onChange(selected ?? '')}
      clearButtonProps={{ 'aria-label': t('moves.allGroups') }}
      limit={100}
      searchable
      clearable
    />
  )
}

function MoveRow({ move, onSelect }: { move: Move; onSelect: () => void }) {
  const { t, time, fullTime, translateActor } = useI18n()
  const [open, setOpen] = useState(false)
  const clusters = useSnapshot().clusters
  const moved = move.source && move.source !== move.target
  return (
    <>
      <div className={classes.line}>
        <time title={fullTime(move.begin)}>{time(move.begin)}</time>
        <div>
          <Link href={groupPath(move.cluster, move.group)} className="name">
            <GroupName cluster={move.cluster} group={move.group} />
          </Link>{' '}
          {clusters.size > 1 && (
            <span className="quiet small">{clusters.get(move.cluster)?.name ?? move.cluster}</span>
          )}
        </div>
        <div>
          {moved ? `${move.source} → ${move.target}` : move.target}
          <div className="quiet small">{t(`moves.${move.kind}`)}</div>
        </div>
        <div className={classes.cause}>
          {move.cause}
          {!/^(controller|)$/.test(move.actor) && (
            <div className="quiet small">{translateActor(move.actor)}</div>
          )}
        </div>
        <OutageCell move={move} />
        <button
          type="button"
          className={classes.picture}
          aria-expanded={open}
          aria-label={t('moves.timeline', { group: move.group, time: fullTime(move.begin) })}
          onClick={() => setOpen(!open)}
        >
          <MoveTimelineBar marks={move.marks} />
        </button>
      </div>
      {open && (
        <>
          <MoveTimeline marks={move.marks} />
          <p className={classes.more}>
            <Anchor component="button" type="button" size="sm" onClick={onSelect}>
              {t('moves.ofGroup', { group: move.group })}
            </Anchor>
          </p>
        </>
      )}
    </>
  )
}

/** Show the duration of the outage, compared with the current failover bound. */
function OutageCell({ move }: { move: Move }) {
  const { t, duration } = useI18n()
  const view = useSnapshot().clusters.get(move.cluster)?.groups.get(move.group)?.view
  if (FAILURE_REASONS.includes(move.ended))
    return <div className={classes.outage}>{<b data-health="failed">{t('moves.failed')}</b>}</div>
  if (!move.ended && move.kind === 'outage')
    return (
      <div className={classes.outage}>
        <b data-health="failed">{t('moves.stillDown')}</b>
      </div>
    )
  if (!move.ended) return <div className={classes.outage}>{t('moves.inProgress')}</div>
  if (!move.outage && move.kind === 'outage')
    return <div className={classes.outage}>{t('moves.unknownOutage')}</div>
  if (!move.outage) return <div className={`quiet ${classes.outage}`}>{t('moves.noOutage')}</div>
  const outageMs = Number(move.outage.seconds) * 1000 + move.outage.nanos / 1e6
  const bound = view?.failoverBound
  const boundMs = bound ? Number(bound.seconds) * 1000 + bound.nanos / 1e6 : 0
  const exceeded =
    move.kind === 'failover' && boundMs > 0 && outageMs > boundMs && duration(outageMs) !== duration(boundMs)
  return (
    <div className={classes.outage}>
      <b>{duration(outageMs)}</b>
      {exceeded && <div className="warn small">{t('moves.bound', { time: duration(boundMs) })}</div>}
    </div>
  )
}
