// The sites of a cluster, and the groups that may still be running at a site that is lost.
import type { GroupView } from '../generated/hasys/v1/api_pb'
import type { Cluster } from './snapshot'

export interface Site {
  /** Empty for the first site. */
  readonly name: string
  readonly nodes: readonly string[]
  /** True if the responding server can reach none of the site's nodes. */
  readonly unreachable: boolean
  /** The groups that were running at the site when it was last seen. */
  readonly activeGroups: readonly string[]
}

/** Return the sites of a cluster, with the primary site first. */
export function getSites(cluster: Pick<Cluster, 'nodes' | 'groups' | 'view'>): readonly Site[] {
  const nodes = [...cluster.nodes.values()]
  const names = new Set([cluster.view?.home ?? '', ...nodes.map((node) => node.site)])
  const groups = [...cluster.groups.values()].flatMap((group) => group.view ?? [])
  return [...names].map((name) => {
    const siteNodes = nodes.filter((node) => node.site === name)
    const nodeNames = new Set(siteNodes.map((node) => node.name))
    return {
      name,
      nodes: [...nodeNames],
      unreachable: siteNodes.every((node) => node.state === 'Lost'),
      activeGroups: groups.filter((group) => nodeNames.has(group.active)).map((group) => group.name),
    }
  })
}

/** Return the Standbys that take over first. A node at another site does so only if the Active's site has none. */
export function getFirstStandbys(cluster: Pick<Cluster, 'nodes'>, view: GroupView): string[] {
  const standbys = Object.keys(view.nodes).filter(
    (node) => view.nodes[node] === 'Standby' && node !== view.active,
  )
  const site = cluster.nodes.get(view.active)?.site
  const local = standbys.filter((node) => cluster.nodes.get(node)?.site === site)
  return (local.length ? local : standbys).sort()
}
