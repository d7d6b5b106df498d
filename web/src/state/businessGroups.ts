// Pure functions for business groups, the hierarchy of groups that users know from HA_SYS. The label "plant
// 1/line 2, accounting" puts a group into two business groups, and "plant 1" includes everything in its
// lines.
import { type Condition, type GroupRow, getWorstCondition } from './health'

export interface BusinessGroup {
  /** The full path, for example "plant 1/line 2". */
  readonly path: string
  readonly name: string
  /** The number of ancestors. */
  readonly depth: number
  readonly count: number
  /** The condition of the least healthy group that it contains. */
  readonly condition: Condition
}

/** Return the paths of the business groups that a label names. */
export function parseBusinessLabel(label: string): string[] {
  const paths = label.split(',').map((path) =>
    path
      .split('/')
      .map((part) => part.trim())
      .filter(Boolean)
      .join('/'),
  )
  return [...new Set(paths.filter(Boolean))]
}

/**
 * Return whether the group belongs to the business group `path` or to a descendant. An empty path matches
 * every group.
 */
export function isInBusinessGroup(row: Pick<GroupRow, 'businessGroup'>, path: string): boolean {
  return (
    !path ||
    parseBusinessLabel(row.businessGroup).some(
      (candidate) => candidate === path || candidate.startsWith(`${path}/`),
    )
  )
}

/** List all business groups that contain groups, with parents before their children. */
export function listBusinessGroups(rows: readonly GroupRow[]): BusinessGroup[] {
  const rowsByPath = new Map<string, Set<GroupRow>>()
  for (const row of rows) {
    for (const path of parseBusinessLabel(row.businessGroup)) {
      const parts = path.split('/')
      for (let depth = 1; depth <= parts.length; depth += 1) {
        const prefix = parts.slice(0, depth).join('/')
        const members = rowsByPath.get(prefix)
        if (members) members.add(row)
        else rowsByPath.set(prefix, new Set([row]))
      }
    }
  }
  return [...rowsByPath]
    .sort(([a], [b]) => comparePaths(a.split('/'), b.split('/')))
    .map(([path, groups]) => {
      const parts = path.split('/')
      return {
        path,
        name: parts.at(-1) ?? path,
        depth: parts.length - 1,
        count: groups.size,
        condition: getWorstCondition([...groups].map((row) => row.condition)),
      }
    })
}

export function comparePaths(a: string[], b: string[]): number {
  const position = a.findIndex((part, index) => part !== b[index])
  if (position < 0) return a.length - b.length
  return b[position] === undefined
    ? 1
    : (a[position] ?? '').localeCompare(b[position], undefined, { numeric: true })
}
