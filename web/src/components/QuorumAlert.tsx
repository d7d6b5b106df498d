import { Alert } from '@mantine/core'
import { useI18n } from '../i18n/format'
import { getSites } from '../state/sites'
import type { Cluster } from '../state/snapshot'
import { ShellCommand } from './ShellCommand'

/**
 * Explain the state of a cluster without a quorum and how to recover. `group` is set on the page of that
 * group.
 */
export function QuorumAlert({ cluster, group }: { cluster: Cluster; group?: string }) {
  const { t, translateLabel } = useI18n()
  if (!cluster.view) return null
  if (cluster.view.rival) return <CompetingSiteAlert cluster={cluster} competingSite={cluster.view.rival} />
  if (cluster.view.quorum) return null
  const nodes = [...cluster.nodes.values()]
  const primarySite = cluster.view.home
  const remoteNode = nodes.find((node) => node.state !== 'Lost' && node.site !== primarySite)
  const missing = nodes.filter((node) => node.state === 'Lost').map((node) => node.name)
  const survivor = nodes.find((node) => node.state !== 'Lost' && node.role !== 'Witness')
  const held = [...cluster.groups.values()].flatMap(({ view }) => (view?.heldBy ? [view] : []))
  const isServing = held.some((view) => view.name === group)
  return (
    <Alert color="red" title={t('quorum.title')}>
      <p>{t(cluster.view.policy || held.length ? 'quorum.holds' : 'quorum.stops')}</p>
      {held.length > 0 && (
        <p>
          {t('quorum.serving', { names: held.map((view) => `${view.name} (${view.heldBy})`).join(', ') })}
        </p>
      )}
      <p>
        <b>{t('quorum.start', { names: missing.join(', ') || translateLabel('Unknown') })}</b>
      </p>
      <SiteList cluster={cluster} />
      {remoteNode && (
        <>
          <p style={{ marginTop: 8 }}>
            {t('quorum.site', { site: remoteNode.site || '-', node: remoteNode.name })}
          </p>
          <ShellCommand text="hasys site recover" />
        </>
      )}
      {!remoteNode && group && survivor && !isServing && (
        <>
          <p style={{ marginTop: 8 }}>{t('quorum.forceFailover', { group, node: survivor.name })}</p>
          <ShellCommand text={`hasys failover ${group} --force --to ${survivor.name}`} />
        </>
      )}
    </Alert>
  )
}

/**
 * Warn that another site has taken over while this one still serves. An operator must choose between them.
 */
function CompetingSiteAlert({ cluster, competingSite }: { cluster: Cluster; competingSite: string }) {
  const { t } = useI18n()
  return (
    <Alert color="red" title={t('quorum.competingSites')}>
      <p>{t('quorum.choose', { rival: competingSite })}</p>
      <SiteList cluster={cluster} />
      <ShellCommand text="hasys site yield" />
    </Alert>
  )
}

/** List the state of each site and the groups that may still be running there. */
function SiteList({ cluster }: { cluster: Cluster }) {
  const { t } = useI18n()
  const sites = getSites(cluster)
  if (sites.length < 2) return null
  return (
    <ul style={{ margin: '8px 0' }}>
      {sites.map((site) => (
        <li key={site.name}>
          <b>{site.name || t('quorum.first')}</b> ({site.nodes.join(', ')}):{' '}
          {t(site.unreachable ? 'quorum.unreachable' : 'quorum.reachable')}
          {site.activeGroups.length > 0 &&
            ` ${t(site.unreachable ? 'quorum.mayServe' : 'quorum.ran', { names: site.activeGroups.join(', ') })}`}
          {site.unreachable && !site.activeGroups.length && ` ${t('quorum.mayStill')}`}
        </li>
      ))}
    </ul>
  )
}
