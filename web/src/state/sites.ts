// Where the machines of a cluster stand, and who may still serve on the day on which a site is lost.
import type { Cluster } from './snapshot'

export interface Site {
  /** Empty: the first site. */
  readonly name: string
  readonly nodes: readonly string[]
  /** None of its machines is heard by the one that answers. */
  readonly unreachable: boolean
  /** Groups that ran there when it was heard last. */
  readonly activeGroups: readonly string[]
}

/** The site that leads comes first. */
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
