// Pure functions for the immediate effects of saving changes.
import { displayName } from '../state/displayName'
import { type Change, diffValues, getManifestKey, type Manifest } from './manifests'
import { getFields, SPECS } from './schema'

/**
 * Return whether changing this field restarts the resource. The schema declares this, and the drivers
 * implement it.
 */
function requiresRestart(kind: string, name: string): boolean {
  const message = SPECS.get(kind)
  return (
    message !== undefined && getFields(message).some((field) => field.name === name && field.rule.restarts)
  )
}

export interface Effect {
  /** Selects the text `effect.KIND`. */
  readonly kind:
    | 'starts'
    | 'stops'
    | 'restarts'
    | 'leaves'
    | 'order'
    | 'settings'
    | 'watches'
    | 'unwatched'
    | 'created'
    | 'drops'
    | 'times'
    | 'fenced'
    | 'unfenced'
  readonly name: string
  /** The node that the group leaves. */
  readonly node?: string
  /** True if clients notice the effect. */
  readonly disruptive: boolean
}

const isStep = (manifest: Manifest) => manifest.kind !== 'Group' && manifest.kind !== 'Monitor'

/**
 * Return the effects of the changes. `active` is the node that runs the group. If it is empty, nothing is
 * running that could stop.
 */
export function getEffects(changes: readonly Change[], active: string): Effect[] {
  return changes.flatMap((change) => getChangeEffects(change, active))
}

function getChangeEffects({ before, after }: Change, active: string): Effect[] {
  const manifest = after ?? before
  if (!manifest) return []
  const name = displayName(manifest.metadata.name, manifest.metadata.labels)
  if (manifest.kind === 'Monitor') return [{ kind: after ? 'watches' : 'unwatched', name, disruptive: false }]
  if (manifest.kind === 'Cluster') return [{ kind: 'times', name, disruptive: false }]
  if (manifest.kind === 'Fencing') return [{ kind: after ? 'fenced' : 'unfenced', name, disruptive: false }]
  if (manifest.kind === 'Group') {
    if (!before) return [{ kind: 'created', name, disruptive: false }]
    const nodes: { name: string }[] = after?.spec.nodes ?? []
    const mustLeave = active !== '' && !nodes.some((node) => node.name === active)
    return [
      {
        kind: mustLeave ? 'leaves' : 'settings',
        name,
        node: mustLeave ? active : undefined,
        disruptive: mustLeave,
      },
      ...(after && dropsRecord(before, after) ? [{ kind: 'drops' as const, name, disruptive: false }] : []),
    ]
  }
  if (!after) return [{ kind: 'stops', name, disruptive: active !== '' }]
  if (!before) return [{ kind: 'starts', name, disruptive: false }]
  const changed = diffValues(before.spec, after.spec).map(({ path }) => path.split(/[.[]/)[0] ?? '')
  if (active && changed.some((field) => requiresRestart(manifest.kind, field)))
    return [{ kind: 'restarts', name, disruptive: true }]
  const orderOnly =
    changed.length > 0 && changed.every((field) => field === 'after' || field === 'onStartFailure')
  return [{ kind: orderOnly ? 'order' : 'settings', name, disruptive: false }]
}

/** Return whether a group loses what its protection recorded, as when an old version is restored. */
function dropsRecord(before: Manifest, after: Manifest): boolean {
  const read = ({ spec, metadata }: Manifest) => [
    spec.module?.name,
    spec.localPaths?.length,
    spec.localUnits?.length,
    metadata.labels?.['hasys.business-group'],
  ]
  return read(before).some((value, index) => value && !read(after)[index])
}

/** Return the steps that start after the given step, directly or transitively. */
export function findDependents(name: string, items: readonly Manifest[]): string[] {
  const dependents = new Set<string>()
  const visit = (dependency: string) => {
    for (const step of items.filter(isStep))
      if (step.spec.after?.includes(dependency) && !dependents.has(step.metadata.name)) {
        dependents.add(step.metadata.name)
        visit(step.metadata.name)
      }
  }
  visit(name)
  return [...dependents]
}

/** Return whether a dependency between the two steps would create a cycle. */
export function wouldCreateCycle(from: string, to: string, items: readonly Manifest[]): boolean {
  return from === to || findDependents(to, items).includes(from)
}

/** Remove a step. Its dependents inherit its dependencies. */
export function removeStep(name: string, items: readonly Manifest[]): Manifest[] {
  const removed = items.find((item) => isStep(item) && item.metadata.name === name)
  if (!removed) return [...items]
  return items
    .filter((item) => getManifestKey(item) !== getManifestKey(removed))
    .map((item) => {
      const after: string[] = item.spec.after ?? []
      if (!after.includes(name)) return item
      const merged = [...new Set([...after.filter((other) => other !== name), ...(removed.spec.after ?? [])])]
      return withAfter(item, merged)
    })
}

export function withAfter(step: Manifest, after: readonly string[]): Manifest {
  const { after: _, ...spec } = step.spec
  return { ...step, spec: after.length ? { ...spec, after } : spec }
}

/** Replace a step with its edited version, and update the dependencies on it if it was renamed. */
export function replaceStep(previous: Manifest, next: Manifest, items: readonly Manifest[]): Manifest[] {
  const [oldName, name] = [previous.metadata.name, next.metadata.name]
  return items.map((item) => {
    if (item === previous) return next
    const after: string[] = item.spec.after ?? []
    return oldName !== name && after.includes(oldName)
      ? withAfter(
          item,
          after.map((other) => (other === oldName ? name : other)),
        )
      : item
  })
}
