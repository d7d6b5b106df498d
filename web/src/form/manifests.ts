// Pure functions for manifests as plain data, spelled as users write them.

// biome-ignore lint/suspicious/noExplicitAny: only the schema knows the type of a field
export type FieldData = any

export interface Manifest {
  readonly apiVersion: string
  readonly kind: string
  readonly metadata: {
    readonly name: string
    readonly group?: string
    readonly labels?: Readonly<Record<string, string>>
  }
  readonly spec: Readonly<Record<string, FieldData>>
}

export function createManifest(
  kind: string,
  name: string,
  spec: Record<string, FieldData>,
  group?: string,
): Manifest {
  return { apiVersion: 'hasys/v1', kind, metadata: group ? { name, group } : { name }, spec }
}

/** Return the object with a label. An empty value removes the label. */
export function withLabel(manifest: Manifest, key: string, value: string): Manifest {
  const { labels: { [key]: _, ...others } = {}, ...metadata } = manifest.metadata
  const labels = value ? { ...others, [key]: value } : others
  return { ...manifest, metadata: Object.keys(labels).length ? { ...metadata, labels } : metadata }
}

export const getManifestKey = ({ kind, metadata }: Manifest) => `${kind}/${metadata.name}`

/** Return `base` if it is unused, or else `base` with the lowest numeric suffix that makes it unique. */
export function findUnusedName(base: string, items: readonly Manifest[]): string {
  const taken = new Set(items.map((item) => item.metadata.name))
  for (let number = 1; ; number++) {
    const name = number === 1 ? base : `${base}-${number}`
    if (!taken.has(name)) return name
  }
}

/** Split a path into segments: `spec.nodes[1].name` becomes spec, nodes, 1, name. */
function parsePath(path: string): (string | number)[] {
  return [...path.matchAll(/\[(\d+)\]|[^.[\]]+/g)].map(([part, index]) => (index ? Number(index) : part))
}

export function getValueAt(data: FieldData, path: string): FieldData {
  return parsePath(path).reduce((current, part) => current?.[part], data)
}

/** Return a copy of `data` with `value` at `path`. The value `undefined` removes the field. */
export function withValue<T>(data: T, path: string, value: FieldData): T {
  const update = (current: FieldData, [first, ...rest]: (string | number)[]): FieldData => {
    if (first === undefined) return value
    const inner = update(current?.[first], rest)
    if (typeof first === 'number') {
      const list = [...(current ?? [])]
      if (inner === undefined) list.splice(first, 1)
      else list[first] = inner
      return list
    }
    const copy = { ...current }
    if (inner === undefined) delete copy[first]
    else copy[first] = inner
    return copy
  }
  return update(data, parsePath(path))
}

export interface Difference {
  readonly path: string
  readonly before?: string
  readonly after?: string
}

/** Return each value that differs, with its path. */
export function diffValues(before: FieldData, after: FieldData, path = ''): Difference[] {
  if (isContainer(before) || isContainer(after)) {
    const names = new Set([...Object.keys(before ?? {}), ...Object.keys(after ?? {})])
    return [...names].flatMap((name) => {
      const childPath = Array.isArray(before ?? after) ? `${path}[${name}]` : path ? `${path}.${name}` : name
      return diffValues(before?.[name], after?.[name], childPath)
    })
  }
  const [oldText, newText] = [formatValue(before), formatValue(after)]
  return oldText === newText ? [] : [{ path, before: oldText, after: newText }]
}

/**
 * Return whether to compare the value item by item. A list of scalars is compared as a whole, because a
 * command is read as one line.
 */
function isContainer(data: FieldData): boolean {
  if (Array.isArray(data)) return data.some((item) => typeof item === 'object')
  return typeof data === 'object' && data !== null
}

function formatValue(data: FieldData): string | undefined {
  if (data === undefined) return undefined
  return Array.isArray(data) ? joinCommand(data.map(String)) : String(data)
}

export interface Change {
  readonly before?: Manifest
  readonly after?: Manifest
}

/** Return the objects that were added, changed or removed. */
export function diffManifests(before: readonly Manifest[], after: readonly Manifest[]): Change[] {
  const remaining = new Map(before.map((item) => [getManifestKey(item), item]))
  const changes: Change[] = []
  for (const item of after) {
    const existing = remaining.get(getManifestKey(item))
    remaining.delete(getManifestKey(item))
    if (!existing || diffValues(existing, item).length) changes.push({ before: existing, after: item })
  }
  return [...changes, ...[...remaining.values()].map((item) => ({ before: item }))]
}

/** Split a command as a shell does, honoring quotes and backslashes but performing no expansion. */
export function splitCommand(text: string): string[] {
  const words: string[] = []
  let word: string | undefined
  let quote = ''
  for (let index = 0; index < text.length; index++) {
    const char = text[index] as string
    if (char === '\\' && quote !== "'" && index + 1 < text.length) word = (word ?? '') + text[++index]
    else if (quote) {
      if (char === quote) quote = ''
      else word += char
    } else if (char === '"' || char === "'") {
      quote = char
      word ??= ''
    } else if (/\s/.test(char)) {
      if (word !== undefined) words.push(word)
      word = undefined
    } else word = (word ?? '') + char
  }
  return word === undefined ? words : [...words, word]
}

export function joinCommand(words: readonly string[]): string {
  return words
    .map((word) => (word && !/[\s'"\\]/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`))
    .join(' ')
}
