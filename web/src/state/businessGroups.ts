// Business groups: folders of groups, as users of HA_SYS know them. The label "plant 1/line 2, accounting" puts a group into
// two of them, and "plant 1" has all that is in its lines. Pure.
import { type Condition, type GroupRow, worst } from './health'

export interface Folder {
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
export function foldersOf(label: string): string[] {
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
export function isIn(row: Pick<GroupRow, 'business'>, path: string): boolean {
  return !path || foldersOf(row.business).some((one) => one === path || one.startsWith(`${path}/`))
}

/** Every folder that has groups, each before those below it. */
export function folders(rows: readonly GroupRow[]): Folder[] {
  const found = new Map<string, Set<GroupRow>>()
  for (const row of rows) {
    for (const path of foldersOf(row.business)) {
      const parts = path.split('/')
      for (let depth = 1; depth <= parts.length; depth += 1) {
        const above = parts.slice(0, depth).join('/')
        const known = found.get(above)
        if (known) known.add(row)
        else found.set(above, new Set([row]))
      }
    }
  }
  return [...found]
    .sort(([a], [b]) => byParts(a.split('/'), b.split('/')))
    .map(([path, groups]) => {
      const parts = path.split('/')
      return {
        path,
        name: parts.at(-1) ?? path,
        depth: parts.length - 1,
        count: groups.size,
        condition: worst([...groups].map((row) => row.condition)),
      }
    })
}

function byParts(a: string[], b: string[]): number {
  const at = a.findIndex((part, index) => part !== b[index])
  if (at < 0) return a.length - b.length
  return b[at] === undefined ? 1 : (a[at] ?? '').localeCompare(b[at], undefined, { numeric: true })
}
