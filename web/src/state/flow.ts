// Pure functions for the start order of a group.
export interface Step {
  readonly name: string
  /** The steps that must start before this one. */
  readonly after: readonly string[]
}

/** Group the steps into layers that start together, in start order. */
export function computeLayers<S extends Step>(steps: readonly S[]): S[][] {
  const stepsByName = new Map(steps.map((step) => [step.name, step]))
  const depths = new Map<string, number>()
  const getDepth = (step: S, ancestors: readonly string[]): number => {
    const cached = depths.get(step.name)
    if (cached !== undefined) return cached
    const dependencyDepths = step.after.flatMap((name) => {
      const dependency = stepsByName.get(name)
      // The cluster rejects cycles, so this only guards the recursion.
      return dependency && !ancestors.includes(name) ? [getDepth(dependency, [...ancestors, step.name])] : []
    })
    const depth = dependencyDepths.length ? Math.max(...dependencyDepths) + 1 : 0
    depths.set(step.name, depth)
    return depth
  }
  const layers: S[][] = []
  for (const step of steps) {
    const depth = getDepth(step, [step.name])
    while (layers.length <= depth) layers.push([])
    layers[depth]?.push(step)
  }
  return layers
}
