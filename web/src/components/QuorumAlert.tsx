import { Alert } from '@mantine/core'
import { useWords } from '../i18n/format'
import { sitesOf } from '../state/sites'
import type { Cluster } from '../state/snapshot'
import { Typed } from './ShellCommand'

/** What is still true of a cluster that cannot decide, and the way out. `group`: on the page of that group. */
export function NoMajority({ cluster, group }: { cluster: Cluster; group?: string }) {
  const { t, said } = useWords()
  if (!cluster.view) return null
  if (cluster.view.rival) return <TwoSites cluster={cluster} rival={cluster.view.rival} />
  if (cluster.view.quorum) return null
  const nodes = [...cluster.nodes.values()]
  const home = cluster.view.home
  const elsewhere = nodes.find((node) => node.state !== 'Lost' && node.site !== home)
  const missing = nodes.filter((node) => node.state === 'Lost').map((node) => node.name)
  const left = nodes.find((node) => node.state !== 'Lost' && node.role !== 'Witness')
  const held = [...cluster.groups.values()].flatMap(({ view }) => (view?.heldBy ? [view] : []))
  const serves = held.some((view) => view.name === group)
  return (
    <Alert color="red" title={t('majority.title')}>
      <p>{t(cluster.view.policy || held.length ? 'majority.holds' : 'majority.stops')}</p>
      {held.length > 0 && (
        <p>
          {t('majority.serving', { names: held.map((view) => `${view.name} (${view.heldBy})`).join(', ') })}
        </p>
      )}
      <p>
        <b>{t('majority.start', { names: missing.join(', ') || said('Unknown') })}</b>
      </p>
      <Sites cluster={cluster} />
      {elsewhere && (
        <>
          <p style={{ marginTop: 8 }}>
            {t('majority.site', { site: elsewhere.site || '-', node: elsewhere.name })}
          </p>
          <Typed text="hasys site recover" />
        </>
      )}
      {!elsewhere && group && left && !serves && (
        <>
          <p style={{ marginTop: 8 }}>{t('majority.word', { group, node: left.name })}</p>
          <Typed text={`hasys failover ${group} --force --to ${left.name}`} />
        </>
      )}
    </Alert>
  )
}

/** Another site has taken over while this one serves: an operator has to choose. */
function TwoSites({ cluster, rival }: { cluster: Cluster; rival: string }) {
  const { t } = useWords()
  return (
    <Alert color="red" title={t('majority.both')}>
      <p>{t('majority.choose', { rival })}</p>
      <Sites cluster={cluster} />
      <Typed text="hasys site yield" />
    </Alert>
  )
}

/** What is known of each site, and who may still serve there. */
function Sites({ cluster }: { cluster: Cluster }) {
  const { t } = useWords()
  const sites = sitesOf(cluster)
  if (sites.length < 2) return null
  return (
    <ul style={{ margin: '8px 0' }}>
      {sites.map((site) => (
        <li key={site.name}>
          <b>{site.name || t('majority.first')}</b> ({site.nodes.join(', ')}):{' '}
          {t(site.silent ? 'majority.silent' : 'majority.heard')}
          {site.serves.length > 0 &&
            ` ${t(site.silent ? 'majority.mayServe' : 'majority.ran', { names: site.serves.join(', ') })}`}
          {site.silent && !site.serves.length && ` ${t('majority.mayStill')}`}
        </li>
      ))}
    </ul>
  )
}
