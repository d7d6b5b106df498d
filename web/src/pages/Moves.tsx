import { Button, Center, CloseButton, Loader, Title } from '@mantine/core'
import { useInfiniteQuery } from '@tanstack/react-query'
import { useState } from 'react'
import { Link } from 'wouter'
import { ask } from '../api/client'
import { Course, Strip } from '../components/history/MoveTimeline'
import { type Move, Past } from '../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../i18n/format'
import { usePicture } from '../state/liveStore'
import { toGroup, useAddress } from '../state/url'
import classes from './Moves.module.css'

const FAILED = ['GroupFailed', 'GroupBlocked']

/** When each group went where, why, for how long nobody was served, and where that time went. */
export default function Moves() {
  const { t, said } = useWords()
  const [of, setOf] = useAddress('group')
  const [cluster = '', group = ''] = of.includes('/') ? of.split('/') : ['', of]
  const pages = useInfiniteQuery({
    queryKey: ['past', 'moves', cluster, group],
    queryFn: ({ pageParam }) => ask(Past.method.moves, { cluster, group, after: pageParam }),
    initialPageParam: '',
    getNextPageParam: (last) => last.after || undefined,
    refetchInterval: 30_000,
  })
  const moves = pages.data?.pages.flatMap((one) => one.moves) ?? []
  return (
    <div className="stack">
      <header className="row wrap">
        <Title order={1} size="h3">
          {t('menu.moves')}
        </Title>
        {of && (
          <span className={classes.chosen}>
            {group || cluster}
            <CloseButton size="xs" aria-label={t('moves.allGroups')} onClick={() => setOf('')} />
          </span>
        )}
      </header>
      {pages.error && (
        <p role="alert" className="warn">
          {said(pages.error.message)}
        </p>
      )}
      {moves.length > 0 && (
        <ol className={classes.all}>
          {moves.map((move) => (
            <li key={`${move.cluster}/${move.group}/${move.epoch}/${move.begin?.seconds}`}>
              <Line move={move} choose={() => setOf(`${move.cluster}/${move.group}`)} />
            </li>
          ))}
        </ol>
      )}
      {!moves.length && pages.isSuccess && <Center className="quiet">{t('moves.none')}</Center>}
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

function Line({ move, choose }: { move: Move; choose: () => void }) {
  const { t, said, time, fullTime } = useWords()
  const [open, setOpen] = useState(false)
  const clusters = usePicture().clusters
  const moved = move.source && move.source !== move.target
  return (
    <>
      <div className={classes.line}>
        <time title={fullTime(move.begin)}>{time(move.begin)}</time>
        <div>
          <Link href={toGroup(move.cluster, move.group)} className="name">
            {move.group}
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
          {said(move.cause)}
          {!/^(controller|)$/.test(move.actor) && <div className="quiet small">{move.actor}</div>}
        </div>
        <Outage move={move} />
        <button
          type="button"
          className={classes.picture}
          aria-expanded={open}
          aria-label={t('moves.course', { group: move.group, time: fullTime(move.begin) })}
          onClick={() => setOpen(!open)}
        >
          <Strip marks={move.marks} />
        </button>
      </div>
      {open && (
        <>
          <Course marks={move.marks} />
          <p className={classes.more}>
            <button type="button" className="link" onClick={choose}>
              {t('moves.ofGroup', { group: move.group })}
            </button>
          </p>
        </>
      )}
    </>
  )
}

/** For how long nobody was served, against what is promised for a failover now. */
function Outage({ move }: { move: Move }) {
  const { t, duration } = useWords()
  const view = usePicture().clusters.get(move.cluster)?.groups.get(move.group)?.view
  if (FAILED.includes(move.ended))
    return <div className={classes.outage}>{<b data-health="failed">{t('moves.failed')}</b>}</div>
  if (!move.ended) return <div className={classes.outage}>{t('moves.underWay')}</div>
  if (!move.outage) return <div className={`quiet ${classes.outage}`}>{t('moves.noOutage')}</div>
  const took = Number(move.outage.seconds) * 1000 + move.outage.nanos / 1e6
  const bound = view?.failoverBound
  const promised = bound ? Number(bound.seconds) * 1000 + bound.nanos / 1e6 : 0
  const late = move.kind === 'failover' && promised > 0 && took > promised
  return (
    <div className={classes.outage}>
      <b>{duration(took)}</b>
      {late && <div className="warn small">{t('moves.late', { time: duration(promised) })}</div>}
    </div>
  )
}
