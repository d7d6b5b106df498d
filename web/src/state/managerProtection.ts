// Derive the nodes and addresses that the tasks "protect" and "unprotect" of the web manager need.
import type { Protection } from '../generated/hasys/manager/v1/manager_pb'
import type { Snapshot } from './snapshot'

/** List the servers on which the manager may be installed. The one that has the page's host name or address is first. */
export function getServerChoices(snapshot: Snapshot, host: string) {
  const choices = [...snapshot.clusters.values()].flatMap((cluster) =>
    [...cluster.nodes.values()]
      .filter((node) => node.role !== 'Witness')
      .map((node) => ({
        cluster: cluster.id,
        node: node.name,
        value: `${cluster.id}/${node.name}`,
        label: snapshot.clusters.size > 1 ? `${cluster.name} / ${node.name}` : node.name,
        isHost: node.name === host.split('.')[0] || node.addresses.includes(host.replace(/[[\]]/g, '')),
      })),
  )
  return choices.sort((a, b) => Number(b.isHost) - Number(a.isHost))
}

/** Return the URL for a host name or for an address with an optional prefix length, or "" if it is neither. */
export function managerUrl(address: string, port: string): string {
  const host = address.split('/')[0] ?? ''
  if (!/^[\w.:-]+$/.test(host)) return ''
  return `https://${host.includes(':') ? `[${host}]` : host}${port && `:${port}`}`
}

/** Return the cluster and the Active of the manager's group, and that node's own URL. */
export function findManagerGroup(snapshot: Snapshot, protection: Protection) {
  for (const cluster of snapshot.clusters.values()) {
    const node = cluster.groups.get(protection.group)?.view?.active
    const url = protection.emergencyAddresses.find((address) => address.node === node)?.url
    // Another cluster may have a group and a node with the same names.
    const addresses = (node && cluster.nodes.get(node)?.addresses) || []
    if (node && url && addresses.some((address) => url === managerUrl(address, url.split(':').at(-1) ?? '')))
      return { cluster: cluster.id, node, url }
  }
  return undefined
}
