import { TextInput } from '@mantine/core'
import { useI18n } from '../../i18n/format'
import type { Cluster } from '../../state/snapshot'

/** The virtual IP of each remote site that has its own network. */
export type SiteAddresses = Readonly<Record<string, string>>

function getRemoteSites(cluster: Cluster, nodes: readonly string[]): string[] {
  const sites = nodes.map((name) => cluster.nodes.get(name)?.site ?? '')
  return [...new Set(sites)].filter((site) => site && site !== sites[0])
}

export const toSiteOptions = (cluster: Cluster, nodes: readonly string[], addresses: SiteAddresses) =>
  getRemoteSites(cluster, nodes)
    .filter((site) => addresses[site])
    .map((site) => `--site-address=${site}=${addresses[site]}`)

interface SiteAddressFieldsProps {
  cluster: Cluster
  nodes: readonly string[]
  addresses: SiteAddresses
  onChange: (addresses: SiteAddresses) => void
}

/** Render an address field for each remote site among the nodes. */
export function SiteAddressFields({ cluster, nodes, addresses, onChange }: SiteAddressFieldsProps) {
  const { t } = useI18n()
  return getRemoteSites(cluster, nodes).map((site) => (
    <TextInput
      key={site}
      label={t('new.siteAddress', { site })}
      description={t('new.siteAddressHint')}
      placeholder="198.51.100.100/24"
      value={addresses[site] ?? ''}
      onChange={(event) => onChange({ ...addresses, [site]: event.currentTarget.value.trim() })}
      autoComplete="off"
    />
  ))
}
