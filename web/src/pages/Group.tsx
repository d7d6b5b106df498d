import { Link } from 'wouter'
import { Acknowledge } from '../components/AcknowledgeButton'
import { Act } from '../components/ActionMenu'
import { Drill } from '../components/DrillPanel'
import { Events, joined } from '../components/EventList'
import { Shares } from '../components/FarmInstances'
import { Health } from '../components/Health'
import { Before } from '../components/history/HistoryLinks'
import { Charts } from '../components/history/MetricCharts'
import { Monitors } from '../components/MonitorList'
import { NodeCard } from '../components/NodeCard'
import { Missing } from '../components/NotFound'
import { Head } from '../components/PageHeader'
import { Panel } from '../components/Panel'
import { Protection } from '../components/ProtectionChecklist'
import { NoMajority } from '../components/QuorumAlert'
import { Requests } from '../components/RecentOperations'
import { Flow } from '../components/ResourceFlow'
import { Planned } from '../components/ScheduledOperations'
import { Silence } from '../components/SilenceIndicator'
import type { GroupNews } from '../generated/hasys/manager/v1/manager_pb'
import type { GroupView } from '../generated/hasys/v1/api_pb'
import type { Event } from '../generated/hasys/v1/objects_pb'
import { useReasons } from '../i18n/failoverText'
import { useWords } from '../i18n/format'
import { groupOffers } from '../state/actions'
import { groupCondition, isTrouble, survives } from '../state/health'
import { usePicture } from '../state/liveStore'
import { useStored } from '../state/objects'
import { useRights } from '../state/permissions'
import { type Cluster, isSilent } from '../state/snapshot'
import { toFlow, toSettings } from '../state/url'

export default function GroupPage({ cluster: id, group: name }: { cluster: string; group: string }) {
  const picture = usePicture()
  const cluster = picture.clusters.get(id)
  const news = cluster?.groups.get(name)
  if (!picture.time) return null
  if (!cluster || !news?.view) return <Missing what={name} />
  return <Shown cluster={cluster} news={news} view={news.view} silent={isSilent(cluster)} />
}

interface ShownProps {
  cluster: Cluster
  news: GroupNews
  view: GroupView
  silent: boolean
}

function Shown({ cluster, news, view, silent }: ShownProps) {
  const { t } = useWords()
  const rights = useRights(cluster.id, view.name)
  const stored = useStored(cluster, view, news.version)
  const known = [...Object.keys(view.nodes), ...Object.keys(view.hindered)]
  // Without a majority nobody says whose nodes they are.
  const others = [...cluster.nodes.values()]
    .filter((node) => node.role !== 'Witness')
    .map((node) => node.name)
  const names = [...new Set(known.length ? known : others)].sort()
  const events = joined(
    cluster.events.filter((event) => isAbout(event, view.name)),
    stored?.events,
  )
  return (
    <div className={`stack ${silent ? 'stale' : ''}`}>
      <Head
        cluster={cluster}
        title={view.name}
        state={
          <>
            <Health condition={silent ? 'silent' : groupCondition(view)} />
            {isTrouble(groupCondition(view)) && !silent && (
              <Acknowledge
                cluster={cluster.id}
                group={view.name}
                by={news.acknowledged}
                may={rights.operate}
              />
            )}
            <Silence cluster={cluster.id} group={view.name} may={rights.operate} />
          </>
        }
        actions={
          !silent &&
          cluster.view?.quorum && <Act cluster={cluster} offers={groupOffers(view)} rights={rights} />
        }
      />
      <NoMajority cluster={cluster} group={view.name} />
      <Planned cluster={cluster.id} view={view} allowed={rights.operate} />
      <Sentence news={news} view={view} silent={silent} />
      <div className="tiles">
        {names.map((node) => (
          <NodeCard key={node} cluster={cluster} name={node} group={news} />
        ))}
      </div>
      {view.seats.length > 0 && (
        <Panel title={t('group.shares')} flush>
          <Shares seats={view.seats} />
        </Panel>
      )}
      <Panel
        title={t('group.flow')}
        aside={
          <Link href={toFlow(cluster.id, view.name)} className="link small">
            {t('flow.open')}
          </Link>
        }
      >
        <Flow view={view} resources={stored?.resources ?? []} events={events} />
      </Panel>
      <Charts cluster={cluster.id} group={view.name} active={view.active} />
      <div className="tiles">
        <Panel title={t('group.protection')}>
          <Protection cluster={cluster} view={view} group={stored?.group} />
        </Panel>
        <Panel
          title={t('group.monitors')}
          aside={
            <Link href={toSettings(cluster.id, view.name)} className="link small">
              {t('settings.open')}
            </Link>
          }
          flush
        >
          <Monitors
            monitors={view.monitors}
            looks={
              rights.operate && !silent
                ? { cluster: cluster.id, group: view.name, nodes: Object.keys(view.nodes).sort() }
                : undefined
            }
          />
        </Panel>
      </div>
      {!silent && cluster.view?.quorum && <Drill cluster={cluster} view={view} rights={rights} />}
      <Requests cluster={cluster} group={view.name} silent={silent} />
      <Panel title={t('group.events')} aside={<Before of={`${cluster.id}/${view.name}`} />} flush>
        <Events events={events} />
      </Panel>
    </div>
  )
}

/** What happens to a farm on one node is told of `web@n1`. */
function isAbout(event: Event, group: string): boolean {
  const { kind = '', group: of = '', name = '' } = event.regarding ?? {}
  return [of, kind === 'Group' ? name : ''].some((one) => one.split('@')[0] === group)
}

/** The state of the group as somebody would read it aloud. */
function Sentence({ news, view, silent }: { news: GroupNews; view: GroupView; silent: boolean }) {
  const { t, said, time } = useWords()
  const reasons = useReasons()
  // `view.since` is the time of the assignment, which says nothing about when the group stopped.
  const when = time(news.since ?? (view.active ? view.since : undefined))
  const serving = view.seats.filter((seat) => view.nodes[seat.node] === 'Active').length
  const where = view.seats.length
    ? t('group.serving', { group: view.name, count: serving, all: view.seats.length })
    : view.active
      ? t('group.runs', { group: view.name, node: view.active, time: when })
      : when
        ? t('group.nowhere', { group: view.name, time: when })
        : t('offer.runsNot', { group: view.name })
  const why = view.active && !view.heldBy ? news.cause : view.reason
  const next = silent ? '' : view.active ? (survives(view) ? reasons.survived(view) : reasons.why(view)) : ''
  return (
    <p style={{ fontSize: '1.0625rem', maxWidth: '75ch' }} aria-live="polite">
      {where}
      {why && ` ${t('group.because', { cause: said(why) })}`}{' '}
      {next && (
        <>
          {t('group.ifLost', { node: view.active })}{' '}
          <b className={survives(view) ? undefined : 'warn'}>{next}.</b>
        </>
      )}
    </p>
  )
}
