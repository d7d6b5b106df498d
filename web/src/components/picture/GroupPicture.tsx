// The picture of a group. The servers stand in columns, between the public networks above them and the
// heartbeat networks below them. Servers that do not fit in one row continue in another.
import IconDatabase from '@tabler/icons-react/icons/IconDatabase'
import IconEye from '@tabler/icons-react/icons/IconEye'
import IconRouter from '@tabler/icons-react/icons/IconRouter'
import IconServer2 from '@tabler/icons-react/icons/IconServer2'
import { type CSSProperties, Fragment, type ReactNode, useLayoutEffect, useRef, useState } from 'react'
import { Link } from 'wouter'
import type { GroupNews } from '../../generated/hasys/manager/v1/manager_pb'
import type { GroupView } from '../../generated/hasys/v1/api_pb'
import { useI18n } from '../../i18n/format'
import { type Cable, getWorstStatus, type Status } from '../../state/connectivity'
import { getManagerTime, useIsStale } from '../../state/liveStore'
import type { GroupObjects } from '../../state/objects'
import { getPicture, type PictureSite, type Server, type Tiebreaker } from '../../state/picture'
import type { Cluster } from '../../state/snapshot'
import type { Storage } from '../../state/storage'
import { nodePath } from '../../state/url'
import classes from './GroupPicture.module.css'
import { ReplicaDisk, ReplicationLink, SharedDisk } from './Replicas'
import { ServerSummary } from './ServerSummary'
import { StatusBadge, StatusNote } from './StatusBadge'

/** The least width of a server in pixels. A phone always has two columns. */
const MIN_COLUMN_WIDTH = 215
const TIEBREAKER_ICONS = { witness: IconEye, voter: IconServer2, arbiter: IconDatabase, router: IconRouter }

/** Renders the actions that repair the broken link of a resource to a node. */
type RenderRepair = (resource: string, node: string) => ReactNode

interface GroupPictureProps {
  renderRepair?: RenderRepair
  cluster: Cluster
  details: GroupNews
  view: GroupView
  stored?: GroupObjects
  /** Omits the servers' hardware and system. */
  compact?: boolean
}

export function GroupPicture({
  cluster,
  details,
  view,
  stored,
  compact = false,
  renderRepair,
}: GroupPictureProps) {
  const { t } = useI18n()
  const [frame, width] = useWidth()
  const current = useIsStale() ? { ...cluster, lastSeen: 0 } : cluster
  const { sites, storage, tiebreakers } = getPicture(current, details, view, stored, getManagerTime())
  const largest = Math.max(1, ...sites.map((site) => site.servers.length))
  const maxColumns = Math.max(2, Math.floor(width / MIN_COLUMN_WIDTH))
  const columns = Math.ceil(largest / Math.ceil(largest / maxColumns))
  return (
    <figure ref={frame} className={classes.picture} aria-label={t('picture.title', { group: view.name })}>
      {sites.map((site, index) => (
        <div
          key={site.name}
          className={classes.site}
          style={{ '--columns': Math.min(columns, site.servers.length) } as CSSProperties}
        >
          {(sites.length > 1 || site.name) && (
            <p className={classes.siteName}>
              <b>{t(site.isPrimary ? 'picture.primarySite' : 'picture.remoteSite')}</b> {site.name}
            </p>
          )}
          <Gateways site={site} />
          {toRows(site.servers, columns).map((servers) => (
            <ServerRow
              key={servers[0]?.name}
              cluster={cluster.id}
              {...{ site, servers, storage, compact, renderRepair }}
            />
          ))}
          {index === 0 && <Tiebreakers cluster={cluster.id} tiebreakers={tiebreakers} />}
        </div>
      ))}
    </figure>
  )
}

/** Measure an element before it is painted, and whenever its size changes. */
function useWidth() {
  const element = useRef<HTMLElement>(null)
  const [width, setWidth] = useState(0)
  useLayoutEffect(() => {
    const measure = () => setWidth(element.current?.clientWidth ?? 0)
    const observer = new ResizeObserver(measure)
    if (element.current) observer.observe(element.current)
    measure()
    return () => observer.disconnect()
  }, [])
  return [element, width] as const
}

function toRows<T>(items: readonly T[], length: number): T[][] {
  return Array.from({ length: Math.ceil(items.length / length) }, (_, row) =>
    items.slice(row * length, (row + 1) * length),
  )
}

interface ServerRowProps {
  renderRepair?: RenderRepair
  cluster: string
  site: PictureSite
  servers: readonly Server[]
  storage: readonly Storage[]
  compact: boolean
}

/** Lay out servers in one grid. Each network and each disk takes two of its rows. */
function ServerRow({ cluster, site, servers, storage, compact, renderRepair }: ServerRowProps) {
  const top = 2 * site.publicNetworks.length + 1
  const bottom = top + 1 + 2 * storage.length
  return (
    <div className={classes.grid} style={{ '--servers': servers.length } as CSSProperties}>
      <Networks kind="public" networks={site.publicNetworks} servers={servers} edge={top} />
      {servers.map((server, column) => (
        <section
          key={server.name}
          className={classes.server}
          style={{ gridColumn: column + 1, gridRow: `${top} / ${bottom}` }}
          data-health={server.status.condition}
          data-active={server.role === 'Active' || undefined}
          role={compact ? 'group' : undefined} // Landmarks must be unique, and a wallboard repeats the names.
          aria-label={server.name}
        >
          <ServerSummary cluster={cluster} server={server} compact={compact} />
          {storage.map((disk) => (
            <Fragment key={disk.name}>
              <ReplicationLink
                storage={disk}
                node={server.name}
                repair={renderRepair?.(disk.name, server.name)}
              />
              {disk.shared ? <div /> : <ReplicaDisk storage={disk} node={server.name} />}
            </Fragment>
          ))}
        </section>
      ))}
      {storage.map(
        (disk, index) =>
          disk.shared && <SharedDisk key={disk.name} storage={disk} row={top + 2 + 2 * index} />,
      )}
      <Networks kind="heartbeat" networks={site.heartbeatNetworks} servers={servers} edge={bottom} />
    </div>
  )
}

interface NetworksProps {
  kind: 'public' | 'heartbeat'
  networks: readonly Status[]
  servers: readonly Server[]
  /** The grid line at which the cables leave the servers. */
  edge: number
}

/** Draw each network as a bar, with a cable to each server. The first network is nearest to the servers. */
function Networks({ kind, networks, servers, edge }: NetworksProps) {
  const { t } = useI18n()
  return networks.map((status, index) => {
    const name = `${t(`picture.${kind}Network`)}${networks.length > 1 ? ` ${index + 1}` : ''}`
    // Otherwise one physical network would look like two independent ones.
    const isAlsoPublic =
      kind === 'heartbeat' &&
      servers.some(({ heartbeatCables, publicCables }) =>
        publicCables.some(
          (cable) => cable.interface && cable.interface === heartbeatCables[index]?.interface,
        ),
      )
    const labelRow = kind === 'public' ? edge - 1 - 2 * index : edge + 2 * index
    const barRow = kind === 'public' ? labelRow - 1 : labelRow + 1
    const offset = { '--offset': networks.length - 1 - index }
    return (
      <Fragment key={name}>
        <fieldset
          className={classes.bar}
          style={{ gridRow: barRow }}
          data-health={status.condition}
          aria-label={name}
        >
          {isAlsoPublic ? t('picture.overPublicNetwork', { name }) : name}
          {status.condition !== 'well' && <StatusBadge status={status} />}
        </fieldset>
        {servers.map((server, column) => {
          const cable = server[`${kind}Cables`][index]
          const gridColumn = column + 1
          return (
            cable && (
              <Fragment key={server.name}>
                <i
                  className={classes.cable}
                  style={{
                    ...offset,
                    gridColumn,
                    gridRow: `${kind === 'public' ? labelRow : barRow} / ${edge}`,
                  }}
                  data-health={cable.status.condition}
                />
                <fieldset
                  className={classes.cableLabel}
                  style={{ ...offset, gridColumn, gridRow: labelRow }}
                  aria-label={`${server.name}: ${name}`}
                >
                  <CableLabel cable={cable} />
                </fieldset>
              </Fragment>
            )
          )
        })}
      </Fragment>
    )
  })
}

function CableLabel({ cable }: { cable: Cable }) {
  const { t, bytes } = useI18n()
  const { status, traffic } = cable
  return (
    <>
      <StatusBadge status={status} />
      <span>{[cable.interface, cable.address].filter(Boolean).join(' ')}</span>
      {traffic && status.condition !== 'failed' && (
        <span className={classes.traffic} title={t('node.traffic')}>
          ↓{bytes(traffic.received)}/s ↑{bytes(traffic.sent)}/s
        </span>
      )}
      <StatusNote status={status} />
    </>
  )
}

interface DeviceProps {
  label: string
  name: ReactNode
  icon: typeof IconRouter
  status: Status
  children?: ReactNode
}

function Device({ label, name, icon: Icon, status, children }: DeviceProps) {
  return (
    <fieldset className={classes.device} data-health={status.condition} aria-label={label}>
      <Icon size={18} aria-hidden />
      <span>
        <b>{label}</b> {name}
      </span>
      <StatusBadge status={status} />
      <StatusNote status={status} />
      {children}
    </fieldset>
  )
}

function Gateways({ site }: { site: PictureSite }) {
  const { t } = useI18n()
  return (
    <div className={classes.devices}>
      {site.gateways.map(({ address, status }) => (
        <div key={address}>
          <Device label={t('picture.gateway')} name={address} icon={IconRouter} status={status} />
          <i className={classes.stem} data-health={status.condition} />
        </div>
      ))}
    </div>
  )
}

function Tiebreakers({ cluster, tiebreakers }: { cluster: string; tiebreakers: readonly Tiebreaker[] }) {
  const { t } = useI18n()
  return (
    <div className={classes.devices} data-below>
      {tiebreakers.map(({ kind, name, status, heartbeatCables }) => {
        const cable = getWorstStatus(heartbeatCables.map((own) => own.status))
        const link = (
          <Link href={nodePath(cluster, name)} className="name">
            {name}
          </Link>
        )
        return (
          <div key={`${kind} ${name}`}>
            <i className={classes.stem} data-health={cable?.condition} data-hidden={!cable || undefined} />
            <Device
              label={t(`picture.${kind}`)}
              name={kind === 'witness' || kind === 'voter' ? link : name && t(`picture.arbiter_${name}`)}
              icon={TIEBREAKER_ICONS[kind]}
              status={status}
            >
              {heartbeatCables.map(
                ({ status, address }, index) =>
                  (status.condition === 'failed' || status.condition === 'degraded') && (
                    <p key={address} className={classes.deviceFault}>
                      {t('picture.heartbeatNetwork')} {index + 1} <StatusBadge status={status} />
                    </p>
                  ),
              )}
            </Device>
          </div>
        )
      })}
    </div>
  )
}
