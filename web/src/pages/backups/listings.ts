// Pure functions that read the JSON output of `hasys data backups`.
import { fromJson } from '@bufbuild/protobuf'
import { type GroupBackupInfo, GroupBackupInfoSchema } from '../../generated/hasys/v1/objects_pb'
import { toMs } from '../../state/backups'

export interface FileEntry {
  readonly path: string
  readonly isDirectory: boolean
  readonly size?: number
  /** In milliseconds. */
  readonly modified?: number
}

/** Return the backups of each group, oldest first. */
export function parseBackups(output: string): Map<string, GroupBackupInfo[]> {
  const groups = new Map<string, GroupBackupInfo[]>()
  for (const item of JSON.parse(output).backups ?? []) {
    const backups = groups.get(item.group) ?? []
    backups.push(fromJson(GroupBackupInfoSchema, item, { ignoreUnknownFields: true }))
    groups.set(item.group, backups)
  }
  return groups
}

/** Return the backups in a repository, and the IDs of those that found a recent mass change. */
export const parseRepository = (output: string) => ({
  groups: parseBackups(output),
  recentChanges: JSON.parse(output).recentChanges as string[],
})

/** Return the backups of both lists, oldest first. */
export function mergeBackups(listed: GroupBackupInfo[], recent: GroupBackupInfo[]): GroupBackupInfo[] {
  const byId = new Map([...listed, ...recent].map((backup) => [backup.id, backup]))
  return [...byId.values()].sort((a, b) => toMs(a.time) - toMs(b.time))
}

/** Return the entries of a directory, with its subdirectories first. */
export function parseFiles(output: string, directory: string): FileEntry[] {
  const files: { path: string; type: string; size: number; mtime: string }[] = JSON.parse(output).files
  return files
    .filter(({ path }) => path !== directory)
    .map(({ path, type, size, mtime }) => ({
      path,
      size,
      isDirectory: type === 'dir',
      modified: Date.parse(mtime),
    }))
    .sort((a, b) => Number(b.isDirectory) - Number(a.isDirectory))
}
