// The CPU and memory usage of each node in the last few minutes, as sampled by this page.
import type { Snapshot } from './snapshot'

/** The time between two samples. */
export const SAMPLE_INTERVAL_MS = 3000
export const MAX_SAMPLES = 40

export interface LoadSeries {
  /** Seconds since the Unix epoch, by the manager's clock. */
  readonly times: readonly number[]
  readonly cpu: readonly number[]
  readonly memory: readonly number[]
}

export type LoadHistory = ReadonlyMap<string, LoadSeries>

/** Return the history with the current values appended. Its keys have the form "cluster/node". */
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
