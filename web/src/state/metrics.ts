// The last minutes of each node's processor and memory, as this page has heard them.
import type { Picture } from './snapshot'

/** One value for each. */
export const STEP = 3000
const KEPT = 40

export interface Course {
  /** Seconds since 1970, by the manager's clock. */
  readonly times: readonly number[]
  readonly cpu: readonly number[]
  readonly memory: readonly number[]
}

export type Courses = ReadonlyMap<string, Course>

/** With the values of this moment at the end. `node`: "cluster/name". */
export function withFigures(before: Courses, picture: Picture): Courses {
  const made = new Map<string, Course>()
  for (const cluster of picture.clusters.values()) {
    for (const node of cluster.nodes.values()) {
      const key = `${cluster.id}/${node.name}`
      const old = before.get(key)
      if (!node.figures) continue
      made.set(key, {
        times: [...(old?.times ?? []), picture.time / 1000].slice(-KEPT),
        cpu: [...(old?.cpu ?? []), node.figures.cpu].slice(-KEPT),
        memory: [...(old?.memory ?? []), node.figures.memory].slice(-KEPT),
      })
    }
  }
  return made
}
