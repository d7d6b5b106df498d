import { Link } from 'wouter'
import { AcknowledgeButton } from '../components/AcknowledgeButton'
import { ActionMenu } from '../components/ActionMenu'
import { AdoptionPanel } from '../components/AdoptionPanel'
import { BackupSummary } from '../components/BackupSummary'
import { DatabasePanel } from '../components/DatabasePanel'
import { DifferencesPanel } from '../components/DifferencesPanel'
import { DrillPanel } from '../components/DrillPanel'
import { EventList } from '../components/EventList'
import { FarmInstances } from '../components/FarmInstances'
import { Health } from '../components/Health'
import { HistoryLinks } from '../components/history/HistoryLinks'
import { MetricCharts } from '../components/history/MetricCharts'
import { KeptSandbox } from '../components/KeptSandbox'
import { MonitorList } from '../components/MonitorList'
import { NotFound } from '../components/NotFound'
import { PageHeader } from '../components/PageHeader'
import { Panel } from '../components/Panel'
import { ProtectionChecklist } from '../components/ProtectionChecklist'
import { GroupPicture } from '../components/picture/GroupPicture'
import { QuorumAlert } from '../components/QuorumAlert'
import { RecentOperations } from '../components/RecentOperations'
import { ResourceFlow } from '../components/ResourceFlow'
import { DivergencePanel } from '../components/recovery/DivergencePanel'
import { RecoverButton } from '../components/recovery/RecoverButton'
import { RepairButtons } from '../components/recovery/RepairButtons'
import { RepairPanel } from '../components/recovery/RepairPanel'
import { ScheduledOperations } from '../components/ScheduledOperations'
import { SilenceIndicator } from '../components/SilenceIndicator'
import UnfinishedCommands from '../components/UnfinishedCommands'
import type { GroupNews } from '../generated/hasys/manager/v1/manager_pb'
import type { GroupView } from '../generated/hasys/v1/api_pb'
import type { Event } from '../generated/hasys/v1/objects_pb'
import { useFailoverText } from '../i18n/failoverText'
import { useI18n } from '../i18n/format'
import { getGroupActions } from '../state/actions'
import { getProductName, isInHandover, isWithOtherManager } from '../state/adoption'
import { getLostStandbys } from '../state/alerts'
import { displayName } from '../state/displayName'
import { canFailOver, getGroupCondition, isPairWithoutLeader, needsAttention } from '../state/health'
import { useSnapshot } from '../state/liveStore'
import { useGroupObjects } from '../state/objects'
import { useOutageEvents } from '../state/outageEvents'
import { usePermissions } from '../state/permissions'
import { insertByTime, mergeEvents, wasAdopted } from '../state/recentEvents'
import { needsRecovery } from '../state/recovery'
import { type Cluster, isUnreachable } from '../state/snapshot'
import { addPartsPath, flowPath, groupSettingsPath, NEW_GROUP } from '../state/url'

export default function GroupPage({ cluster: id, group: name }: { cluster: string; group: string }) {
  const snapshot = useSnapshot()
  const cluster = snapshot.clusters.get(id)
  const details = cluster?.groups.get(name)
  if (!snapshot.time) return null
  if (!cluster || !details?.view) return <NotFound name={name} />
  return (
    <GroupContent
      cluster={cluster}
      details={details}
      view={details.view}
      unreachable={isUnreachable(cluster)}
    />
  )
}

interface GroupContentProps {
  cluster: Cluster
  details: GroupNews
  view: GroupView
  unreachable: boolean
}

function GroupContent({ cluster, details, view, unreachable }: GroupContentProps) {
  const { t } = useI18n()
  const permissions = usePermissions(cluster.id, view.name)
  const stored = useGroupObjects(cluster, view, details.version)
  const outages = useOutageEvents(cluster.id, view.name)
  const events = mergeEvents(
    cluster.events.filter((event) => isAbout(event, view.name)),
    stored?.events,
  )
  const isNew = history.state === NEW_GROUP.state
  const backups = <BackupSummary cluster={cluster.id} view={view} />
  return (
    <div className={`stack ${unreachable ? 'stale' : ''}`}>
      <PageHeader
        cluster={cluster}
        title={displayName(view.name, details.labels)}
        technicalName={view.name}
        state={
          <>
            <Health condition={unreachable ? 'silent' : getGroupCondition(view)}>
              {!unreachable && isWithOtherManager(view)
                ? t('adoption.otherManager', { product: getProductName(view.adoption?.product ?? '') })
                : undefined}
            </Health>
            {needsAttention(getGroupCondition(view)) && !unreachable && (
              <AcknowledgeButton
                cluster={cluster.id}
                group={view.name}
                acknowledgement={details.acknowledged}
                allowed={permissions.operate}
              />
            )}
            <SilenceIndicator cluster={cluster.id} group={view.name} allowed={permissions.operate} />
          </>
        }
        actions={
          !unreachable &&
          cluster.view?.quorum && (
            <ActionMenu
              cluster={cluster}
              actions={getGroupActions(view, cluster.nodes)}
              permissions={permissions}
            />
          )
        }
      />
      <QuorumAlert cluster={cluster} />
      {!unreachable && needsRecovery(cluster, view) && !isInHandover(view) && (
        <RecoverButton cluster={cluster} group={view.name} />
      )}
      <DivergencePanel cluster={cluster} view={view} />
      <UnfinishedCommands cluster={cluster} group={view.name} />
      <ScheduledOperations cluster={cluster.id} view={view} allowed={permissions.operate} />
      {view.adoption && isInHandover(view) && <AdoptionPanel adoption={view.adoption} />}
      {!isWithOtherManager(view) && <StatusSummary {...{ cluster, details, view, unreachable, events }} />}
      {isNew && backups}
      <GroupPicture
        cluster={cluster}
        details={details}
        view={view}
        stored={stored}
        renderRepair={(name, node) => {
          const resource = view.resources.find((own) => own.name === name)
          return resource && <RepairButtons {...{ cluster, view, resource, node }} />
        }}
      />
      {view.seats.length > 0 && (
        <Panel title={t('group.shares')} flush>
          <FarmInstances instances={view.seats} />
        </Panel>
      )}
      {view.resources.map(
        ({ name, database }) => database && <DatabasePanel key={name} name={name} database={database} />,
      )}
      {!isNew && backups}
      <RepairPanel cluster={cluster} view={view} />
      <Panel
        title={t('group.flow')}
        aside={
          <div className="row wrap">
            {view.mode !== 'Farm' && permissions.operate && (
              <Link href={addPartsPath(cluster.id, view.name)} className="link small">
                {t('protect.addParts')}
              </Link>
            )}
            <Link href={flowPath(cluster.id, view.name)} className="link small">
              {t('flow.open')}
            </Link>
          </div>
        }
      >
        <ResourceFlow cluster={cluster} view={view} resources={stored?.resources ?? []} events={events} />
      </Panel>
      {!unreachable && cluster.view?.quorum && (
        <DifferencesPanel cluster={cluster} view={view} allowed={permissions.operate} />
      )}
      <MetricCharts cluster={cluster.id} group={view.name} active={view.active} />
      <div className="tiles">
        {!isWithOtherManager(view) && (
          <Panel title={t('group.protection')}>
            <ProtectionChecklist cluster={cluster} view={view} stored={stored} />
          </Panel>
        )}
        <Panel
          title={t('group.monitors')}
          aside={
            <Link href={groupSettingsPath(cluster.id, view.name)} className="link small">
              {t('settings.open')}
            </Link>
          }
          flush
        >
          <MonitorList
            monitors={view.monitors}
            testTarget={
              permissions.operate && !unreachable
                ? { cluster: cluster.id, group: view.name, nodes: Object.keys(view.nodes).sort() }
                : undefined
            }
          />
        </Panel>
      </div>
      {!unreachable && cluster.view?.quorum && (
        <DrillPanel cluster={cluster} view={view} permissions={permissions} />
      )}
      <KeptSandbox cluster={cluster} view={view} />
      {view.adoption && !isInHandover(view) && <AdoptionPanel adoption={view.adoption} />}
      <RecentOperations cluster={cluster} group={view.name} unreachable={unreachable} />
      <Panel title={t('group.events')} aside={<HistoryLinks groupKey={`${cluster.id}/${view.name}`} />} flush>
        {/* One of two nodes records its outages itself. */}
        <EventList events={isPairWithoutLeader(cluster) ? events : insertByTime(events, outages)} />
      </Panel>
    </div>
  )
}

/** Return whether an event concerns the group. The events of a farm instance name it as `web@n1`. */
function isAbout(event: Event, group: string): boolean {
  const { kind = '', group: parentGroup = '', name = '' } = event.regarding ?? {}
  return [parentGroup, kind === 'Group' ? name : ''].some((candidate) => candidate.split('@')[0] === group)
}

/** Describe the state of the group in plain language. */
function StatusSummary({
  cluster,
  details,
  view,
  unreachable,
  events,
}: GroupContentProps & { events: Event[] }) {
  const { t, time } = useI18n()
  const failoverText = useFailoverText()
  // `view.since` is the time of the assignment, which says nothing about when the group stopped.
  const isAdopted = Boolean(view.active && cluster.view?.quorum) && wasAdopted(events, view.epoch)
  const since = time(details.since ?? (view.active && !isAdopted ? view.since : undefined))
  const serving = view.seats.filter((instance) => view.nodes[instance.node] === 'Active').length
  const group = displayName(view.name, view.labels)
  // Without a leader, `active` also names a node on which the group is starting or has failed.
  const isRunning = view.active !== '' && (view.nodes[view.active] ?? 'Active') === 'Active'
  const describeLocation = () => {
    if (view.seats.length) return t('group.serving', { group, count: serving, all: view.seats.length })
    if (getGroupCondition(view) === 'silent') return `${t('alert.unknown', { group })}.`
    if (isRunning)
      return t(since ? 'group.runs' : 'action.runningOn', { group, node: view.active, time: since })
    return since && !view.active
      ? t('group.notRunning', { group, time: since })
      : t('action.notRunning', { group })
  }
  // `details.cause` belongs to the last assignment, which only a leader keeps up to date.
  const cause = view.active && cluster.view?.quorum ? details.cause : view.reason
  const isStandbyLost = getLostStandbys(cluster, view).length > 0
  const describeOutlook = canFailOver(view) ? failoverText.describeFailover : failoverText.describeRisk
  const outlook = isRunning && !unreachable ? describeOutlook(cluster.id, view) : ''
  return (
    <p style={{ fontSize: '1.0625rem', maxWidth: '110ch' }} aria-live="polite">
      {describeLocation()}
      {cause && !isAdopted && ` ${t('group.because', { cause: cause })}`}{' '}
      {outlook && (
        <>
          {canFailOver(view) ? t('group.ifLost', { node: view.active }) : !isStandbyLost && t('group.atRisk')}{' '}
          <b className={canFailOver(view) ? undefined : 'warn'}>{outlook}.</b>
        </>
      )}
    </p>
  )
}
