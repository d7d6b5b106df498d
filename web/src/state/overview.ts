// The counts and the search that the views of the overview share.
import { CONDITIONS, type Condition, type GroupRow } from './health'

export type Counts = Record<Condition | 'paused' | 'cared', number>

export function countRows(rows: GroupRow[]): Counts {
  const counts = {
    ...Object.fromEntries(CONDITIONS.map((condition) => [condition, 0])),
    paused: 0,
    cared: 0,
  } as Counts
  for (const row of rows) {
    counts[row.acknowledged ? 'cared' : row.condition] += 1
    if (row.view.paused) counts.paused += 1
  }
  return counts
}

/** Return whether each word of the query is part of one of the texts. */
export function matchesWords(texts: readonly string[], query: string): boolean {
  const text = texts.join(' ').toLowerCase()
  return query
    .toLowerCase()
    .split(/\s+/)
    .every((word) => text.includes(word))
}

export function matchesQuery(row: GroupRow, query: string): boolean {
  const { name, displayName, cluster, businessGroup, view, details } = row
  return (
    !query ||
    matchesWords([name, displayName, cluster.name, businessGroup, view.active, ...details.addresses], query)
  )
}
