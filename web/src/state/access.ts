// Pure functions that summarize a user's access to the clusters, briefly enough to fit next to a name.
import type { Standing } from '../generated/hasys/manager/v1/manager_pb'

export const ROLES = ['Viewer', 'Operator', 'Editor', 'Administrator'] as const
export type Role = (typeof ROLES)[number]

export interface AccessSummary {
  /** The role in all groups, or empty if the user has none. */
  role: string
  /** The groups in which the user has a higher role, as [group, role] pairs. */
  groups: [string, string][]
  clusters: Standing[]
}

/**
 * Group the clusters in which a user has identical access, so that they share one row however many there are.
 */
export function summarizeAccess(entries: readonly Standing[]): AccessSummary[] {
  const summaries = new Map<string, AccessSummary>()
  for (const entry of entries) {
    const groups = Object.entries(entry.groups).sort()
    const key = JSON.stringify([entry.role, groups, entry.access !== ''])
    const summary = summaries.get(key)
    if (summary) summary.clusters.push(entry)
    else summaries.set(key, { role: entry.role, groups, clusters: [entry] })
  }
  return [...summaries.values()]
}

/** Return the value of `--ceiling` for a role. */
export function toCeilingOption(role: string): string {
  return role === 'Administrator' ? 'admin' : role.toLowerCase()
}
