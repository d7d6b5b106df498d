// The way back from a change that an event tells of. Pure.
import type { Event } from '../generated/hasys/v1/objects_pb'
import { withoutStep } from './effects'
import { keyOf, type Manifest } from './manifests'
import { STEPS } from './schema'

/** The forms with that object as it was before the change; undefined: that is not known, or they are so already. */
export function withoutChange(items: readonly Manifest[], event: Event): Manifest[] | undefined {
  const key = `${event.regarding?.kind}/${event.regarding?.name}`
  const now = items.find((one) => keyOf(one) === key)
  if (event.reason === 'ObjectCreated' && now && STEPS.includes(now.kind as (typeof STEPS)[number]))
    return withoutStep(now.metadata.name, items)
  if (event.reason === 'ObjectCreated')
    return now && now.kind !== 'Group' && now.kind !== 'Cluster'
      ? items.filter((one) => one !== now)
      : undefined
  if (!event.before) return undefined
  const before: Manifest = JSON.parse(event.before)
  if (!now) return [...items, before]
  return JSON.stringify(now) === JSON.stringify(before)
    ? undefined
    : items.map((one) => (one === now ? before : one))
}
