import { Alert } from '@mantine/core'
import { useQuery } from '@tanstack/react-query'
import { useState } from 'react'
import { Link } from 'wouter'
import { rpc } from '../api/client'
import { Health } from '../components/Health'
import { NotFound } from '../components/NotFound'
import { PageHeader } from '../components/PageHeader'
import { Panel } from '../components/Panel'
import { QuorumAlert } from '../components/QuorumAlert'
import { EndOverrideButton, StartOverrideButton } from '../components/recovery/OverrideButtons'
import { RecoverButton } from '../components/recovery/RecoverButton'
import classes from '../components/recovery/Recovery.module.css'
import { SitesPanel } from '../components/recovery/SitesPanel'
import { Consistency, type GroupView, Resources } from '../generated/hasys/v1/api_pb'
import type { Group } from '../generated/hasys/v1/objects_pb'
import { useI18n } from '../i18n/format'
import { fullName } from '../state/displayName'
import { getGroupCondition, isPairWithoutLeader } from '../state/health'
import { useSnapshot } from '../state/liveStore'
import {
  getOverrideNodes,
  getSiteAction,
  getUnreadyNodes,
  hasCompetingSurvivor,
  hasPendingStart,
  isResponding,
  mayRequestRecovery,
  needsNoOperator,
  needsQuorumToStart,
  needsRecovery,
} from '../state/recovery'
import { getSites } from '../state/sites'
import { type Cluster, isUnreachable } from '../state/snapshot'
import { clusterPath, groupPath, nodePath } from '../state/url'

const REFETCH_INTERVAL_MS = 10_000

/** Guide the user through an outage of the majority, and back to normal operation. */
export default function RecoveryPage({ cluster: id }: { cluster: string }) {
  const { t } = useI18n()
  const snapshot = useSnapshot()
  const cluster = snapshot.clusters.get(id)
  if (!snapshot.time) return null
  if (!cluster) return <NotFound name={id} />
  return (
    <div className="stack" style={{ maxWidth: 960 }}>
      <PageHeader cluster={cluster} title={t('recovery.title')} />
      {isUnreachable(cluster) || !cluster.view ? (
        <Alert color="red">{t('recovery.unreachable')}</Alert>
      ) : (
        <RecoverySteps cluster={cluster} hasQuorum={cluster.view.quorum} />
      )}
    </div>
  )
}

function RecoverySteps({ cluster, hasQuorum }: { cluster: Cluster; hasQuorum: boolean }) {
  const { t } = useI18n()
  const missing = [...cluster.nodes.values()].filter((node) => !isResponding(node)).map((node) => node.name)
  const needsTakeover = getSites(cluster).some(({ name }) => getSiteAction(cluster, name) === 'takeover')
  const sites = <SitesPanel cluster={cluster} />
  const isSiteFirst = needsTakeover || cluster.view?.rival
  const isNeeded = [...cluster.groups.values()].some(({ view }) => view && needsRecovery(cluster, view))
  const isOptional = isPairWithoutLeader(cluster) && !isNeeded
  // While both nodes of a pair respond, neither may continue alone.
  const isOffered = isOptional ? missing.length > 0 : isNeeded || !hasQuorum
  const unready = getUnreadyNodes(cluster).join(', ')
  if (unready || (hasPendingStart(cluster) && !isNeeded))
    return (
      <>
        {unready && <Alert color="orange">{t('recovery.unready', { names: unready })}</Alert>}
        <GroupsPanel cluster={cluster} hasQuorum={hasQuorum} />
        <MembersPanel cluster={cluster} />
      </>
    )
  return (
    <>
      {hasCompetingSurvivor(cluster) ? (
        <QuorumAlert cluster={cluster} />
      ) : cluster.view?.rival ? (
        <Alert color="red" title={t('quorum.competingSites')}>
          {t('quorum.choose', { rival: cluster.view.rival })}
        </Alert>
      ) : hasQuorum ? (
        <Alert color={missing.length ? 'orange' : 'green'} title={t('recovery.hasQuorum')}>
          {missing.length
            ? t('recovery.stillMissing', { names: missing.join(', ') })
            : t('recovery.allRespond')}
        </Alert>
      ) : isOptional ? (
        <Alert color="orange" title={t('recovery.optionalTitle')}>
          {missing.length
            ? t('recovery.optional', { names: missing.join(', ') })
            : t('recovery.repairNetwork')}
        </Alert>
      ) : (
        <Alert color="red" title={t('quorum.title')}>
          {missing.length ? t('quorum.start', { names: missing.join(', ') }) : t('recovery.repairNetwork')}{' '}
          {t('recovery.safest')}
        </Alert>
      )}
      {isOffered && <RecoverButton cluster={cluster} optional={isOptional} />}
      {isSiteFirst && sites}
      <GroupsPanel cluster={cluster} hasQuorum={hasQuorum} />
      <MembersPanel cluster={cluster} />
      {!isSiteFirst && sites}
      {!needsTakeover && (
        <Panel title={t('recovery.return')}>
          <ol className={classes.steps}>
            {!hasQuorum && <li>{t('recovery.returnPower')}</li>}
            {!hasQuorum && !isOptional && <li>{t('recovery.returnAutomatic')}</li>}
            <li>{t('recovery.returnReplicas')}</li>
            <li>{t('recovery.returnQuarantine')}</li>
            {missing.length > 0 && (
              <li>
                {t(hasQuorum || cluster.view?.policy ? 'recovery.returnReplace' : 'recovery.returnRestore')}{' '}
                <Link href={clusterPath(cluster.id)} className="link">
                  {t('recovery.openCluster')}
                </Link>
              </li>
            )}
          </ol>
        </Panel>
      )}
    </>
  )
}

function MembersPanel({ cluster }: { cluster: Cluster }) {
  const { t, translateLabel } = useI18n()
  return (
    <Panel title={t('recovery.members')} flush>
      <ul className={classes.rows}>
        {[...cluster.nodes.values()].map((node) => (
          <li key={node.name} style={{ flexWrap: 'nowrap' }}>
            <div>
              <Link href={nodePath(cluster.id, node.name)} className="name">
                {node.name}
              </Link>{' '}
              <span className="quiet small">
                {[translateLabel(node.role), node.site, ...node.addresses].filter(Boolean).join(' · ')}
              </span>
            </div>
            <Health condition={isResponding(node) ? 'well' : 'failed'}>
              {t(isResponding(node) ? 'recovery.responds' : 'recovery.noResponse')}
            </Health>
          </li>
        ))}
      </ul>
    </Panel>
  )
}

function GroupsPanel({ cluster, hasQuorum }: { cluster: Cluster; hasQuorum: boolean }) {
  const { t } = useI18n()
  // Without a quorum, the status names neither the nodes of a group nor the state of its replicas.
  const stored = useQuery({
    queryKey: ['groups-without-quorum', cluster.id],
    queryFn: () => rpc(Resources.method.list, { kind: 'Group', consistency: Consistency.Stale }, cluster.id),
    enabled: !hasQuorum,
    refetchInterval: REFETCH_INTERVAL_MS,
    retry: false,
    gcTime: 0,
  })
  const groups = stored.data?.objects.flatMap(({ kind }) => (kind.case === 'group' ? [kind.value] : []))
  const views = [...cluster.groups.values()].flatMap(({ view }) => view ?? [])
  return (
    <Panel title={t('recovery.groups')} flush>
      {!views.length && <p className={classes.note}>{t('recovery.noGroups')}</p>}
      <ul className={classes.rows}>
        {views.map((view) => (
          <GroupRow
            key={view.name}
            cluster={cluster}
            view={view}
            stored={groups?.find((group) => group.metadata?.name === view.name)}
            allowed={
              !hasQuorum &&
              stored.isFetched &&
              mayRequestRecovery(cluster) &&
              !getUnreadyNodes(cluster).length
            }
          />
        ))}
      </ul>
    </Panel>
  )
}

interface GroupRowProps {
  cluster: Cluster
  view: GroupView
  stored?: Group
  allowed: boolean
}

function GroupRow({ cluster, view, stored, allowed }: GroupRowProps) {
  const { t } = useI18n()
  // A node reports a group only after all of its resources have started.
  const [startingOn, setStartingOn] = useState('')
  if (startingOn && (view.heldBy || cluster.view?.quorum)) setStartingOn('')
  const overrideNode = view.forced ? view.heldBy : startingOn
  const getDescription = () => {
    if (view.heldBy) return t(view.forced ? 'recovery.overridden' : 'recovery.serving', { node: view.heldBy })
    if (cluster.view?.quorum)
      return view.active ? t('action.runningOn', { group: view.name, node: view.active }) : view.reason
    if (view.stopped) return t('recovery.stopped')
    if (startingOn) return t('recovery.starting', { node: startingOn })
    if (view.active || needsNoOperator(view)) return view.reason
    if (needsQuorumToStart(cluster, view)) return t('recovery.database')
    return t(getOverrideNodes(cluster, view, stored).length ? 'recovery.down' : 'recovery.noNode')
  }
  return (
    <li aria-label={view.name}>
      <div>
        <div className="row wrap">
          <Link href={groupPath(cluster.id, view.name)} className="name">
            {fullName(view.name, view.labels)}
          </Link>
          <Health condition={getGroupCondition(view)} />
        </div>
        <p aria-live="polite" style={{ marginTop: 4 }}>
          {getDescription()}
        </p>
      </div>
      {allowed && !startingOn && (
        <StartOverrideButton cluster={cluster} view={view} stored={stored} onStarted={setStartingOn} />
      )}
      {allowed && overrideNode && (
        <EndOverrideButton
          cluster={cluster.id}
          group={view.name}
          node={overrideNode}
          onEnded={() => setStartingOn('')}
        />
      )}
    </li>
  )
}
