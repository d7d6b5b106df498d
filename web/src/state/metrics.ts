// The last minutes of each node's processor and memory, as this page has heard them.
import type { Snapshot } from './snapshot'

/** One value for each. */
export const SAMPLE_INTERVAL_MS = 3000
const MAX_SAMPLES = 40

export interface LoadSeries {
  /** Seconds since 1970, by the manager's clock. */
  readonly times: readonly number[]
  readonly cpu: readonly number[]
  readonly memory: readonly number[]
}

export type LoadHistory = ReadonlyMap<string, LoadSeries>

/** With the values of this moment at the end. `node`: "cluster/name". */
export function appendSamples(history: LoadHistory, snapshot: Snapshot): LoadHistory {
  const result = new Map<string, LoadSeries>()
  for (const cluster of snapshot.clusters.values()) {
    for (const node of cluster.nodes.values()) {
      const key = `${cluster.id}/${node.name}`
      const previous = history.get(key)
      if (!node.figures) continue
      result.set(key, {
        times: [...(previous?.times ?? []), snapshot.time / 1000].slice(-MAX_SAMPLES),
        cpu: [...(previous?.cpu ?? []), node.figures.cpu].slice(-MAX_SAMPLES),
        memory: [...(previous?.memory ?? []), node.figures.memory].slice(-MAX_SAMPLES),
      })
    }
  }
  return result
}
