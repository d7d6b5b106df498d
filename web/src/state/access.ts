// What people may do in the clusters, in words that fit beside a name. Pure.
import type { Standing } from '../generated/hasys/manager/v1/manager_pb'

export const ROLES = ['Viewer', 'Operator', 'Editor', 'Administrator'] as const
export type Role = (typeof ROLES)[number]

export interface AccessSummary {
  /** In all groups; empty: none. */
  role: string
  /** More than that, in these groups. */
  groups: [string, string][]
  clusters: Standing[]
}

/** Clusters where somebody may do the same, together: he has one line for them, however many there are. */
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

/** What an administrator of the cluster types on a node. The names are free text: neither YAML nor the shell reads them. */
export function buildGrantCommand(
  subject: { person: string } | { directoryGroup: string },
  objectName: string,
  role: Role,
): string {
  const [field, name] = Object.entries(subject)[0] as [string, string]
  return `hasys apply - <<'END'
apiVersion: hasys/v1
kind: Access
metadata: {name: ${objectName}}
spec: {${field}: ${JSON.stringify(name)}, role: ${role}}
END`
}
