import { Alert } from '@mantine/core'
import { useI18n } from '../../i18n/format'
import { displayName } from '../../state/displayName'
import {
  chooseCommandNode,
  getAwaitedRemoteNodes,
  getReplicas,
  getRespondingNodes,
  getSiteAction,
  mayRequestRecovery,
  needsPowerOffStatement,
} from '../../state/recovery'
import { getSites, type Site } from '../../state/sites'
import type { Cluster } from '../../state/snapshot'
import { Health } from '../Health'
import { Panel } from '../Panel'
import classes from './Recovery.module.css'
import { NodeChoice, TaskButton, useNodeChoice } from './TaskButton'

interface SiteProps {
  cluster: Cluster
  site: Site
  /** The name of the site as the user reads it. */
  name: string
}

const BUTTONS = { move: MoveButton, takeover: TakeoverButton, yield: YieldButton }

/** Show the state and the lag of each site, with the action that fits it. A single site has no panel. */
export function SitesPanel({ cluster }: { cluster: Cluster }) {
  const { t } = useI18n()
  const sites = getSites(cluster)
  if (sites.length < 2) return null
  const allowed = mayRequestRecovery(cluster)
  const awaited = getAwaitedRemoteNodes(cluster)
  return (
    <Panel title={t('sites.title')} flush>
      <ul className={classes.rows}>
        {sites.map((site) => {
          const name = site.name || t('quorum.first')
          const action = getSiteAction(cluster, site.name)
          const ActionButton = allowed && action && BUTTONS[action]
          return (
            <li key={site.name} aria-label={name}>
              <SiteSummary cluster={cluster} site={site} name={name} />
              {ActionButton && <ActionButton cluster={cluster} site={site} name={name} />}
            </li>
          )
        })}
        {awaited.length > 0 && (
          <li>
            <p className="warn">{t('sites.awaited', { names: awaited.join(', ') })}</p>
            {allowed && <ConfirmSiteButton cluster={cluster} names={awaited.join(', ')} />}
          </li>
        )}
      </ul>
    </Panel>
  )
}

function SiteSummary({ cluster, site, name }: SiteProps) {
  const { t, duration, translateLabel } = useI18n()
  const isPrimary = site.name === cluster.view?.home
  const hasQuorum = cluster.view?.quorum
  const replicas = [...cluster.groups.values()].flatMap(({ view }) =>
    (view?.resources ?? []).flatMap((resource) =>
      getReplicas(resource)
        .filter(({ node }) => site.nodes.includes(node) && !site.activeGroups.includes(view?.name ?? ''))
        .map((replica) => ({ ...replica, resource: resource.name, group: view?.name })),
    ),
  )
  return (
    <div>
      <div className="row wrap">
        <b>{name}</b>
        <Health condition={site.unreachable ? 'failed' : 'well'}>
          {t(site.unreachable ? 'recovery.noResponse' : 'recovery.responds')}
        </Health>
        <span className="quiet small">
          {t(isPrimary ? 'sites.primary' : 'sites.remote')} · {site.nodes.join(', ')}
        </span>
      </div>
      {site.activeGroups.length > 0 && <p>{t('sites.runs', { names: site.activeGroups.join(', ') })}</p>}
      {site.unreachable && <p className="warn">{t(hasQuorum ? 'sites.returnHint' : 'quorum.mayStill')}</p>}
      {hasQuorum &&
        !site.unreachable &&
        replicas.map(({ group, resource, node, state, lagMs, message }) => (
          <p key={`${group}/${resource}/${node}`} className="small">
            {t('sites.replica', { resource, node })}: <b>{translateLabel(state)}</b>
            {lagMs !== undefined &&
              ` · ${lagMs ? t('sites.lag', { time: duration(lagMs) }) : t('sites.noLag')}`}
            {message && lagMs === undefined && <span className="warn"> · {message}</span>}
          </p>
        ))}
    </div>
  )
}

/** Return the argument that selects a site. The first site may have no name, so one of its nodes selects it. */
const toArgument = (site: Site) => site.name || (site.nodes[0] ?? '')

function MoveButton({ cluster, site, name }: SiteProps) {
  const { t } = useI18n()
  const views = [...cluster.groups.values()].flatMap(({ view }) => (view && !view.stopped ? [view] : []))
  const moving = views.filter((view) => site.nodes.some((node) => node in view.nodes))
  const staying = views.filter((view) => !moving.includes(view))
  const list = (groups: typeof views) => ({
    site: name,
    names: groups.map((view) => displayName(view.name, view.labels)).join(', '),
  })
  return (
    <TaskButton
      cluster={cluster.id}
      label={t('sites.move')}
      title={t('sites.moveTitle', { site: name })}
      node={chooseCommandNode(cluster, getRespondingNodes(cluster, site.name)[0])}
      command={['cluster', 'site', 'move', toArgument(site), '--yes']}
      confirmationText={cluster.name}
    >
      <p>{t('sites.moveDescription', { site: name })}</p>
      {moving.length > 0 && <p>{t('sites.moving', list(moving))}</p>}
      {staying.length > 0 && <p className="warn">{t('sites.staying', list(staying))}</p>}
      {moving.flatMap((view) =>
        site.nodes
          .filter((node) => view.differences[node])
          .map((node) => (
            <Alert key={`${view.name}/${node}`} color="red" title={view.name}>
              {t('differences.moveWarning', { node, why: view.differences[node] })}
            </Alert>
          )),
      )}
    </TaskButton>
  )
}

function TakeoverButton({ cluster, site, name }: SiteProps) {
  const { t } = useI18n()
  const nodes = getRespondingNodes(cluster, site.name)
  const [node, setNode] = useNodeChoice(nodes)
  const areOff = needsPowerOffStatement(cluster)
  const command = ['cluster', 'site', 'recover', ...(areOff ? ['--others-are-off'] : [])]
  const names = getSites(cluster)
    .filter((other) => other.name !== site.name)
    .flatMap((other) => other.nodes)
    .join(', ')
  return (
    <TaskButton
      cluster={cluster.id}
      label={t('sites.takeover')}
      title={t('sites.takeoverTitle', { site: name })}
      node={node}
      check={{ label: t('sites.showLoss'), command: [...command, '--dry-run'] }}
      command={[...command, '--yes']}
      statements={[t(areOff ? 'sites.areOff' : 'sites.areDown', { names })]}
      confirmationText={cluster.name}
      button={{ variant: 'filled', color: 'red', size: 'sm' }}
    >
      <p>{t('sites.takeoverDescription', { site: name })}</p>
      <Alert color="red">{t('sites.takeoverDanger', { site: name })}</Alert>
      <NodeChoice label={t('sites.takeoverNode')} nodes={nodes} value={node} onChange={setNode} />
    </TaskButton>
  )
}

function YieldButton({ cluster, site, name }: SiteProps) {
  const { t } = useI18n()
  return (
    <TaskButton
      cluster={cluster.id}
      label={t('sites.yield')}
      title={t('sites.yieldTitle', { site: name })}
      node={chooseCommandNode(cluster, getRespondingNodes(cluster, site.name)[0])}
      command={['cluster', 'site', 'yield', toArgument(site), '--yes']}
      confirmationText={toArgument(site)}
      button={{ c: 'var(--bad)' }}
    >
      <p>{t('sites.yieldDescription', { site: name, names: site.nodes.join(', ') })}</p>
      <Alert color="red">{t('sites.yieldDanger', { site: name })}</Alert>
    </TaskButton>
  )
}

function ConfirmSiteButton({ cluster, names }: { cluster: Cluster; names: string }) {
  const { t } = useI18n()
  return (
    <TaskButton
      cluster={cluster.id}
      label={t('sites.confirm')}
      title={t('sites.confirm')}
      node={chooseCommandNode(cluster)}
      command={['cluster', 'site', 'confirm', '--yes']}
      statements={[t('sites.noTakeover', { names })]}
      confirmationText={cluster.name}
      button={{ c: 'var(--bad)' }}
    >
      <p>{t('sites.confirmDescription')}</p>
      <Alert color="red">{t('sites.confirmDanger')}</Alert>
    </TaskButton>
  )
}
