// A pure function that reverts the change recorded in an event.
import type { Event } from '../generated/hasys/v1/objects_pb'
import { removeStep } from './effects'
import { getManifestKey, type Manifest } from './manifests'
import { STEP_KINDS } from './schema'

/**
 * Return the manifests with the object restored to its state before the change. Return undefined if that
 * state is unknown or already in place.
 */
export function revertChange(items: readonly Manifest[], event: Event): Manifest[] | undefined {
  const key = `${event.regarding?.kind}/${event.regarding?.name}`
  const current = items.find((item) => getManifestKey(item) === key)
  if (event.reason === 'ObjectCreated' && current && STEP_KINDS.includes(current.kind))
    return removeStep(current.metadata.name, items)
  if (event.reason === 'ObjectCreated')
    return current && current.kind !== 'Group' && current.kind !== 'Cluster'
      ? items.filter((item) => item !== current)
      : undefined
  if (!event.before) return undefined
  const before: Manifest = JSON.parse(event.before)
  if (!current) return [...items, before]
  return JSON.stringify(current) === JSON.stringify(before)
    ? undefined
    : items.map((item) => (item === current ? before : item))
}
