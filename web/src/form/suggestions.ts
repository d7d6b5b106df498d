// Suggestions for form fields, taken from the inventories of the group's nodes.
import { useQueries } from '@tanstack/react-query'
import { useMemo } from 'react'
import { rpc } from '../api/client'
import { type InventoryResponse, Nodes } from '../generated/hasys/v1/api_pb'
import { stripIndexes } from './context'
import type { Manifest } from './manifests'

const INVENTORY_STALE_MS = 60_000
/** The most commonly needed agents of Debian's fence-agents package. */
const FENCE_AGENTS = [
  'fence_ipmilan',
  'fence_redfish',
  'fence_idrac',
  'fence_ilo5_ssh',
  'fence_apc_snmp',
  'fence_virsh',
  'fence_vmware_rest',
]

/**
 * Return the inventories of the nodes that respond. An editor receives only the interfaces, and picks other
 * values from those that the group already uses.
 */
export function useInventories(cluster: string, nodes: readonly string[]): readonly InventoryResponse[] {
  return useQueries({
    queries: nodes.map((node) => ({
      queryKey: ['inventory', cluster, node],
      queryFn: () => rpc(Nodes.method.inventory, { node }, cluster),
      staleTime: INVENTORY_STALE_MS,
      retry: false,
    })),
    combine: combineInventories,
  })
}

const combineInventories = (results: { data?: InventoryResponse }[]) =>
  results.flatMap(({ data }) => (data ? [data] : []))

type SuggestionSource = (path: string) => readonly string[]

/** Return a function that suggests values for the fields of `edited`. */
export function useSuggestions(
  edited: Manifest | undefined,
  items: readonly Manifest[],
  members: readonly string[],
  inventories: readonly InventoryResponse[],
): SuggestionSource {
  return useMemo(() => {
    const suggest = createSuggestionSource(edited, items, members, inventories)
    return (path) => [...new Set(suggest(stripIndexes(path)))].filter(Boolean).sort()
  }, [edited, items, members, inventories])
}

function createSuggestionSource(
  edited: Manifest | undefined,
  items: readonly Manifest[],
  members: readonly string[],
  inventories: readonly InventoryResponse[],
): SuggestionSource {
  const getNames = (predicate: (item: Manifest) => boolean) =>
    items.filter(predicate).map((item) => item.metadata.name)
  const getFieldValues = (field: string) => items.flatMap((item) => item.spec[field] ?? [])
  const isStep = (item: Manifest) => item.kind !== 'Group' && item.kind !== 'Monitor'
  const collect = (pick: (inventory: InventoryResponse) => readonly string[]) => inventories.flatMap(pick)
  return (path) => {
    if (path === 'spec.after[]' || path === 'spec.after')
      return getNames((item) => isStep(item) && item.metadata.name !== edited?.metadata.name)
    if (path === 'spec.nodes[].name') return members
    if (edited?.kind === 'Fencing' && path === 'spec.nodes')
      return members.filter((name) => name !== edited.metadata.name)
    if (path === 'spec.agent' || path === 'spec.levels[].devices[].agent') return FENCE_AGENTS
    if (path === 'spec.firstCopy' || path === 'spec.nodes') return members
    if (path === 'spec.failover.gates') return getNames((item) => item.kind === 'Monitor')
    if (path === 'spec.restart.resource') return getNames(isStep)
    if (path === 'spec.virtualIP.resources') return getNames((item) => item.kind === 'VirtualIP')
    if (path === 'spec.replication.volume') return getNames((item) => item.kind === 'ReplicatedVolume')
    if (path === 'spec.device' && edited?.kind === 'SharedDisk')
      return collect((inventory) =>
        inventory.disks.filter((disk) => !disk.mounted && disk.kind !== 'rom').map((disk) => disk.stable),
      )
    const selector = getInventorySelector(edited?.kind ?? '', path)
    if (selector)
      return [...collect(selector), ...(path === 'spec.service.unit' ? getFieldValues('unit') : [])]
    if (path === 'spec.mount.paths' || path === 'spec.volume.path')
      return [
        ...collect((inventory) => inventory.fileSystems.map(({ point }) => point)),
        ...getFieldValues('mountPoint'),
      ]
    return []
  }
}

type InventorySelector = (inventory: InventoryResponse) => readonly string[]

/**
 * Return a selector for the inventory items that a field refers to, or undefined if the field refers to
 * nothing on a machine.
 */
function getInventorySelector(kind: string, path: string): InventorySelector | undefined {
  if (/^spec\.(interface|traffic\.interface|network\.interfaces)/.test(path))
    return (inventory) => inventory.interfaces.map(({ name }) => name).filter((name) => name !== 'lo')
  if (path === 'spec.device' && kind === 'SharedDisk')
    return (inventory) => inventory.disks.flatMap((disk) => [disk.path, disk.stable])
  if (path === 'spec.drbdResource') return (inventory) => inventory.drbd
  if (path === 'spec.unit' || path === 'spec.service.unit')
    return (inventory) => inventory.units.map(({ name }) => name)
  if (/\.user$/.test(path)) return (inventory) => inventory.users
  return undefined
}

/** Return the nodes that may run the group but do not have the item that the field names. */
export function findNodesMissing(
  kind: string,
  path: string,
  value: string,
  nodes: readonly string[],
  inventories: readonly InventoryResponse[],
): string[] {
  const selector = getInventorySelector(kind, stripIndexes(path))
  if (!selector || !value || /^\d+$/.test(value)) return []
  // postgresql@15-main.service is an instance of postgresql@.service.
  const template = value.replace(/@.*(?=\.\w+$)/, '@')
  return (
    inventories
      .filter(({ node }) => nodes.includes(node))
      // Skip inventories that are hidden from this user.
      .filter((inventory) => inventory.users.length > 0 || selector(inventory).length > 0)
      .filter((inventory) => !selector(inventory).some((name) => name === value || name === template))
      .map(({ node }) => node)
      .sort()
  )
}
