import { Button, MultiSelect, SegmentedControl } from '@mantine/core'
import { useElementSize, useInterval } from '@mantine/hooks'
import IconMaximize from '@tabler/icons-react/icons/IconMaximize'
import { type CSSProperties, type ReactNode, useEffect, useMemo, useState } from 'react'
import { Link } from 'wouter'
import { HealthIcon } from '../components/Health'
import { NodeLoad } from '../components/NodeLoad'
import { GroupPicture } from '../components/picture/GroupPicture'
import { useFailoverText } from '../i18n/failoverText'
import { useI18n } from '../i18n/format'
import { canFailOver, type GroupRow, getGroupRows } from '../state/health'
import { useCluster, useSnapshot } from '../state/liveStore'
import { useGroupObjects } from '../state/objects'
import { matchesQuery } from '../state/overview'
import type { Cluster } from '../state/snapshot'
import { isStorage } from '../state/storage'
import { groupPath, useUrlParam } from '../state/url'
import { fitTiles, getPictureColumns, MAX_PICTURES, TILE } from '../state/wall'
import classes from './Wallboard.module.css'

/** The time for which wall mode shows each page of groups. */
const ROTATION_INTERVAL_MS = 15_000
/** The range of widths at which a picture is laid out before it is scaled to fit the wall. */
const PICTURE_WIDTH = { min: 600, max: 1240 }
/** The usual height of a picture, and what each disk adds to it. */
const PICTURE_HEIGHT = { base: 490, perDisk: 80 }

/** Show any number of groups side by side. Wall mode hides the controls and rotates through the groups. */
export default function Wallboard() {
  const { t } = useI18n()
  const snapshot = useSnapshot()
  const [selected, setSelected] = useUrlParam('groups')
  const [wall, setWall] = useUrlParam('wall')
  const [layout, setLayout] = useUrlParam('layout')
  const stacked = layout === 'stacked'
  const keys = useMemo(() => selected.split(',').filter(Boolean), [selected])
  const allRows = getGroupRows(snapshot)
  const [query] = useUrlParam('find')
  const chosen = keys.length ? keys.flatMap((key) => allRows.find((row) => row.key === key) ?? []) : allRows
  const rows = chosen.filter((row) => matchesQuery(row, query))
  useEffect(() => {
    if (!wall) return
    const handleKeyDown = (event: KeyboardEvent) => event.key === 'Escape' && setWall('')
    // In full screen, the browser handles Esc itself.
    const handleFullscreen = () => document.fullscreenElement || setWall('')
    window.addEventListener('keydown', handleKeyDown)
    document.addEventListener('fullscreenchange', handleFullscreen)
    return () => {
      window.removeEventListener('keydown', handleKeyDown)
      document.removeEventListener('fullscreenchange', handleFullscreen)
      if (document.fullscreenElement) void document.exitFullscreen()
    }
  }, [wall, setWall])
  const enterWall = () => {
    setWall('1')
    document.documentElement.requestFullscreen?.().catch(() => {}) // The wall also works in a window.
  }
  if (wall) return <Wall rows={rows} stacked={stacked} onExit={() => setWall('')} />
  return (
    <div className="stack">
      <div className="row wrap">
        {rows.length > 1 && rows.length <= MAX_PICTURES && (
          <SegmentedControl
            aria-label={t('wallboard.layout')}
            visibleFrom="sm"
            value={stacked ? 'stacked' : 'beside'}
            onChange={(value) => setLayout(value === 'stacked' ? value : '')}
            data={['beside', 'stacked'].map((value) => ({ value, label: t(`wallboard.${value}`) }))}
          />
        )}
        <Button variant="default" leftSection={<IconMaximize size={18} />} onClick={enterWall}>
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
      {rows.length <= MAX_PICTURES ? <Pictures rows={rows} stacked={stacked} /> : <Tiles rows={rows} />}
    </div>
  )
}

function Wall({ rows, stacked, onExit }: { rows: GroupRow[]; stacked: boolean; onExit: () => void }) {
  const { t } = useI18n()
  const { ref, width, height } = useElementSize()
  const [turn, setTurn] = useState(0)
  useInterval(() => setTurn((previous) => previous + 1), ROTATION_INTERVAL_MS, { autoInvoke: true })
  const hasPictures = rows.length <= MAX_PICTURES
  const capacity = Math.max(1, Math.floor(width / TILE.width) * Math.floor(height / TILE.height))
  const pages = hasPictures ? 1 : Math.ceil(rows.length / capacity)
  const perPage = Math.ceil(rows.length / pages)
  const page = turn % pages
  const grid = fitTiles(perPage, width, height)
  const gridTemplate = `repeat(${grid.rows}, minmax(0, 1fr)) / repeat(${grid.columns}, minmax(0, 1fr))`
  return (
    <div className={classes.wall}>
      <div ref={ref} className={classes.screen}>
        {hasPictures ? (
          <Pictures rows={rows} stacked={stacked} fit />
        ) : (
          <Tiles
            rows={rows.slice(page * perPage, (page + 1) * perPage)}
            style={{ gridTemplate, zoom: grid.zoom }}
          />
        )}
      </div>
      <button type="button" className={classes.leave} onClick={onExit}>
        {pages > 1 && `${page + 1} / ${pages} · `}
        {t('wallboard.leave')}
      </button>
    </div>
  )
}

/** Show the picture of each group. With `fit`, the pictures are scaled to fill the available space. */
function Pictures({ rows, stacked, fit = false }: { rows: GroupRow[]; stacked: boolean; fit?: boolean }) {
  const style = { '--columns': getPictureColumns(rows.length, stacked) } as CSSProperties
  return (
    <ul className={classes.pictures} style={style}>
      {rows.map((row) => (
        <PictureTile key={row.key} row={row} fit={fit} />
      ))}
    </ul>
  )
}

function PictureTile({ row, fit }: { row: GroupRow; fit: boolean }) {
  const cluster = useCluster(row.cluster.id)
  const content = cluster && (
    <div className={classes.content}>
      <TileHeader row={row} withCluster />
      <Outlook row={row} />
      <StoredPicture cluster={cluster} row={row} />
      <LastEvent row={row} />
    </div>
  )
  return (
    <li
      className={classes.tile}
      data-health={row.condition}
      data-loud={row.condition === 'failed' || undefined}
    >
      {fit ? <ScaleToFit disks={row.view.resources.filter(isStorage).length}>{content}</ScaleToFit> : content}
    </li>
  )
}

function StoredPicture({ cluster, row: { details, view } }: { cluster: Cluster; row: GroupRow }) {
  const stored = useGroupObjects(cluster, view, details.version)
  return <GroupPicture {...{ cluster, details, view, stored }} compact />
}

/** Scale the content to the size of the parent. Its width depends only on the parent, so it cannot oscillate. */
function ScaleToFit({ disks, children }: { disks: number; children: ReactNode }) {
  const outer = useElementSize()
  const inner = useElementSize()
  const aspect = outer.height ? outer.width / outer.height : 1
  const height = PICTURE_HEIGHT.base + disks * PICTURE_HEIGHT.perDisk
  const width = Math.min(PICTURE_WIDTH.max, Math.max(PICTURE_WIDTH.min, aspect * height))
  const scale = inner.height ? Math.min(outer.width / width, outer.height / inner.height) : 1
  return (
    <div ref={outer.ref} className={classes.fit}>
      <div ref={inner.ref} style={{ width, marginLeft: -width / 2, scale: String(scale) }}>
        {children}
      </div>
    </div>
  )
}

function Tiles({ rows, style }: { rows: GroupRow[]; style?: CSSProperties }) {
  return (
    <ul className={classes.tiles} style={style}>
      {rows.map((row) => (
        <Tile key={row.key} row={row} />
      ))}
    </ul>
  )
}

/** Summarize a group in a tile: its health, node, failover outlook, load and latest event. */
function Tile({ row }: { row: GroupRow }) {
  const { t } = useI18n()
  const { view, cluster, condition } = row
  return (
    <li className={classes.tile} data-health={condition} data-loud={condition === 'failed' || undefined}>
      <TileHeader row={row} />
      <p className="small one-line">
        {[row.businessGroup, cluster.name, ...row.details.addresses].filter(Boolean).join(' · ')}
      </p>
      <div className="row apart">
        <b className={classes.node}>{view.active || t('overview.noNode')}</b>
        {view.active && <NodeLoad cluster={cluster.id} node={view.active} metric="cpu" width={90} />}
      </div>
      <Outlook row={row} />
      <LastEvent row={row} />
    </li>
  )
}

function TileHeader({ row, withCluster }: { row: GroupRow; withCluster?: boolean }) {
  const { t } = useI18n()
  return (
    <div className="row apart">
      <Link href={groupPath(row.cluster.id, row.name)} className={`name one-line ${classes.name}`}>
        {row.displayName}
      </Link>
      {withCluster && <span className={`quiet one-line ${classes.cluster}`}>{row.cluster.name}</span>}
      <span className={classes.word}>
        <HealthIcon condition={row.condition} size={20} />
        {t(`condition.${row.condition}`)}
      </span>
    </div>
  )
}

function Outlook({ row: { cluster, view, condition } }: { row: GroupRow }) {
  const { t } = useI18n()
  const failoverText = useFailoverText()
  const outlook = canFailOver(view)
    ? failoverText.describeFailover(cluster.id, view)
    : failoverText.describeRisk(cluster.id, view)
  return <p className={`small ${classes.two}`}>{condition === 'silent' ? t('overview.unknown') : outlook}</p>
}

function LastEvent({ row }: { row: GroupRow }) {
  const { time } = useI18n()
  const event = useCluster(row.cluster.id)?.events.findLast(
    ({ regarding }) => regarding?.group === row.name || regarding?.name === row.name,
  )
  return (
    event && (
      <p className={`small ${classes.two} ${classes.last}`}>
        {time(event.time)} {event.message}
      </p>
    )
  )
}
