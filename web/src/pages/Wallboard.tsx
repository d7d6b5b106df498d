import { Button, MultiSelect, Title } from '@mantine/core'
import { useInterval, useViewportSize } from '@mantine/hooks'
import IconMaximize from '@tabler/icons-react/icons/IconMaximize'
import { useEffect, useMemo, useState } from 'react'
import { Link } from 'wouter'
import { HealthIcon } from '../components/Health'
import { NodeLoad } from '../components/NodeLoad'
import { useFailoverText } from '../i18n/failoverText'
import { useI18n } from '../i18n/format'
import { canFailOver, type GroupRow, getGroupRows } from '../state/health'
import { useSnapshot } from '../state/liveStore'
import { groupPath, useUrlParam } from '../state/url'
import classes from './Wallboard.module.css'

/** The time for which wall mode shows each page of groups. */
const ROTATION_INTERVAL_MS = 15_000
const TILE = { width: 330, height: 210 }

/** Show any number of groups side by side. Wall mode hides the controls and rotates through the groups. */
export default function Wallboard() {
  const { t } = useI18n()
  const snapshot = useSnapshot()
  const [selected, setSelected] = useUrlParam('groups')
  const [wall, setWall] = useUrlParam('wall')
  const keys = useMemo(() => selected.split(',').filter(Boolean), [selected])
  const allRows = getGroupRows(snapshot)
  const rows = keys.length ? allRows.filter((row) => keys.includes(row.key)) : allRows
  useEffect(() => {
    if (!wall) return
    const handleKeyDown = (event: KeyboardEvent) => event.key === 'Escape' && setWall('')
    window.addEventListener('keydown', handleKeyDown)
    return () => window.removeEventListener('keydown', handleKeyDown)
  }, [wall, setWall])
  if (wall) return <Wall rows={rows} onExit={() => setWall('')} />
  return (
    <div className="stack">
      <div className="row wrap apart">
        <Title order={1} size="h3">
          {t('menu.side')}
        </Title>
        <Button variant="default" leftSection={<IconMaximize size={18} />} onClick={() => setWall('1')}>
          {t('wallboard.wall')}
        </Button>
      </div>
      <MultiSelect
        aria-label={t('wallboard.choose')}
        placeholder={keys.length ? undefined : t('wallboard.choose')}
        data={[...allRows].sort((a, b) => (a.key < b.key ? -1 : 1)).map((row) => row.key)}
        value={keys}
        onChange={(values) => setSelected(values.join(','))}
        searchable
        clearable
        limit={50}
        nothingFoundMessage={t('layout.noResults')}
      />
      <Tiles rows={rows} />
    </div>
  )
}

function Wall({ rows, onExit }: { rows: GroupRow[]; onExit: () => void }) {
  const { t } = useI18n()
  const { width, height } = useViewportSize()
  const [turn, setTurn] = useState(0)
  useInterval(() => setTurn((previous) => previous + 1), ROTATION_INTERVAL_MS, { autoInvoke: true })
  const tilesPerPage = Math.max(1, Math.floor(width / TILE.width) * Math.floor((height - 40) / TILE.height))
  const pages = Math.max(1, Math.ceil(rows.length / tilesPerPage))
  const page = turn % pages
  return (
    <div className={classes.wall}>
      <Tiles rows={rows.slice(page * tilesPerPage, (page + 1) * tilesPerPage)} />
      <button type="button" className={classes.leave} onClick={onExit}>
        {pages > 1 && `${page + 1} / ${pages} · `}
        {t('wallboard.leave')}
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

/** Summarize a group in a tile: its health, node, failover outlook, load and latest event. */
function Tile({ row }: { row: GroupRow }) {
  const { t, time } = useI18n()
  const failoverText = useFailoverText()
  const { view, cluster, condition } = row
  const lastEvent = useSnapshot()
    .clusters.get(cluster.id)
    ?.events.findLast((event) => event.regarding?.group === row.name || event.regarding?.name === row.name)
  const outlook = canFailOver(view) ? failoverText.describeFailover(view) : failoverText.describeRisk(view)
  return (
    <li className={classes.tile} data-health={condition} data-loud={condition === 'failed' || undefined}>
      <div className="row apart">
        <Link href={groupPath(cluster.id, row.name)} className={`name one-line ${classes.name}`}>
          {row.displayName}
        </Link>
        <span className={classes.word}>
          <HealthIcon condition={condition} size={20} />
          {t(`condition.${condition}`)}
        </span>
      </div>
      <p className="small one-line">
        {[row.businessGroup, cluster.name, ...row.details.addresses].filter(Boolean).join(' · ')}
      </p>
      <div className="row apart">
        <b className={classes.node}>{view.active || t('overview.noNode')}</b>
        {view.active && <NodeLoad cluster={cluster.id} node={view.active} metric="cpu" width={90} />}
      </div>
      <p className={`small ${classes.two}`}>{condition === 'silent' ? t('overview.unknown') : outlook}</p>
      {lastEvent && (
        <p className={`small ${classes.two} ${classes.last}`}>
          {time(lastEvent.time)} {lastEvent.message}
        </p>
      )}
    </li>
  )
}
