// Business groups: folders of groups, as users of HA_SYS know them. The label "plant 1/line 2, accounting" puts a group into
// two of them, and "plant 1" has all that is in its lines. Pure.
import { type Condition, type GroupRow, getWorstCondition } from './health'

export interface BusinessGroup {
  /** From the top: "plant 1/line 2". */
  readonly path: string
  readonly name: string
  /** Folders above it. */
  readonly depth: number
  readonly count: number
  /** Of the worst group in it. */
  readonly condition: Condition
}

/** The folders that a label names. */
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

/** Is it in this folder, or in one below it? Without a folder: yes. */
export function isInBusinessGroup(row: Pick<GroupRow, 'businessGroup'>, path: string): boolean {
  return (
    !path ||
    parseBusinessLabel(row.businessGroup).some(
      (candidate) => candidate === path || candidate.startsWith(`${path}/`),
    )
  )
}

/** Every folder that has groups, each before those below it. */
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

function comparePaths(a: string[], b: string[]): number {
  const position = a.findIndex((part, index) => part !== b[index])
  if (position < 0) return a.length - b.length
  return b[position] === undefined
    ? 1
    : (a[position] ?? '').localeCompare(b[position], undefined, { numeric: true })
}
