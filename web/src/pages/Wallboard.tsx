import { Button, MultiSelect, Title } from '@mantine/core'
import { useInterval, useViewportSize } from '@mantine/hooks'
import Screen from '@tabler/icons-react/icons/IconMaximize'
import { useEffect, useMemo, useState } from 'react'
import { Link } from 'wouter'
import { HealthIcon } from '../components/Health'
import { Load } from '../components/NodeLoad'
import { useReasons } from '../i18n/failoverText'
import { useWords } from '../i18n/format'
import { type GroupRow, groupRows, survives } from '../state/health'
import { usePicture } from '../state/liveStore'
import { toGroup, useAddress } from '../state/url'
import classes from './Wallboard.module.css'

/** Milliseconds until a wall shows its next groups. */
const TURN = 15_000
const TILE = { width: 330, height: 210 }

/** Several groups side by side, as many as one likes; on a wall without controls they take turns. */
export default function Side() {
  const { t } = useWords()
  const picture = usePicture()
  const [chosen, setChosen] = useAddress('groups')
  const [wall, setWall] = useAddress('wall')
  const keys = useMemo(() => chosen.split(',').filter(Boolean), [chosen])
  const all = groupRows(picture)
  const rows = keys.length ? all.filter((row) => keys.includes(row.key)) : all
  useEffect(() => {
    if (!wall) return
    const leave = (event: KeyboardEvent) => event.key === 'Escape' && setWall('')
    window.addEventListener('keydown', leave)
    return () => window.removeEventListener('keydown', leave)
  }, [wall, setWall])
  if (wall) return <Wall rows={rows} leave={() => setWall('')} />
  return (
    <div className="stack">
      <div className="row wrap apart">
        <Title order={1} size="h3">
          {t('menu.side')}
        </Title>
        <Button variant="default" leftSection={<Screen size={18} />} onClick={() => setWall('1')}>
          {t('side.wall')}
        </Button>
      </div>
      <MultiSelect
        aria-label={t('side.choose')}
        placeholder={keys.length ? undefined : t('side.choose')}
        data={[...all].sort((a, b) => (a.key < b.key ? -1 : 1)).map((row) => row.key)}
        value={keys}
        onChange={(values) => setChosen(values.join(','))}
        searchable
        clearable
        limit={50}
        nothingFoundMessage={t('frame.nothing')}
      />
      <Tiles rows={rows} />
    </div>
  )
}

function Wall({ rows, leave }: { rows: GroupRow[]; leave: () => void }) {
  const { t } = useWords()
  const { width, height } = useViewportSize()
  const [turn, setTurn] = useState(0)
  useInterval(() => setTurn((before) => before + 1), TURN, { autoInvoke: true })
  const room = Math.max(1, Math.floor(width / TILE.width) * Math.floor((height - 40) / TILE.height))
  const pages = Math.max(1, Math.ceil(rows.length / room))
  const page = turn % pages
  return (
    <div className={classes.wall}>
      <Tiles rows={rows.slice(page * room, (page + 1) * room)} />
      <button type="button" className={classes.leave} onClick={leave}>
        {pages > 1 && `${page + 1} / ${pages} · `}
        {t('side.leave')}
      </button>
    </div>
  )
}

function Tiles({ rows }: { rows: GroupRow[] }) {
  return (
    <ul className={classes.tiles}>
      {rows.map((row) => (
        <Tile key={row.key} row={row} />
      ))}
    </ul>
  )
}

/** What fits: how it is, where it runs, what would follow, how busy it is, what happened last. */
function Tile({ row }: { row: GroupRow }) {
  const { t, said, time } = useWords()
  const reasons = useReasons()
  const { view, cluster, condition } = row
  const last = usePicture()
    .clusters.get(cluster.id)
    ?.events.findLast((event) => event.regarding?.group === row.name || event.regarding?.name === row.name)
  const next = survives(view) ? reasons.survived(view) : reasons.why(view)
  return (
    <li className={classes.tile} data-health={condition} data-loud={condition === 'failed' || undefined}>
      <div className="row apart">
        <Link href={toGroup(cluster.id, row.name)} className={`name one-line ${classes.name}`}>
          {row.name}
        </Link>
        <span className={classes.word}>
          <HealthIcon condition={condition} size={20} />
          {t(`condition.${condition}`)}
        </span>
      </div>
      <p className="small one-line">
        {[row.business, cluster.name, ...row.news.addresses].filter(Boolean).join(' · ')}
      </p>
      <div className="row apart">
        <b className={classes.node}>{view.active || t('overview.nobody')}</b>
        {view.active && <Load cluster={cluster.id} node={view.active} of="cpu" width={90} />}
      </div>
      <p className={`small ${classes.two}`}>{condition === 'silent' ? t('overview.unknown') : next}</p>
      {last && (
        <p className={`small ${classes.two} ${classes.last}`}>
          {time(last.time)} {said(last.message)}
        </p>
      )}
    </li>
  )
}
