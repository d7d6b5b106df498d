// Pure functions that summarize the backups of a group, whether restic or pgBackRest takes them.
import { type Timestamp, timestampMs } from '@bufbuild/protobuf/wkt'
import type { GroupView, ResourceView } from '../generated/hasys/v1/api_pb'
import type { GroupBackupInfo, PostgreSQLBackupStatus } from '../generated/hasys/v1/objects_pb'
import type { Condition } from './health'

/** The states of a group's backups, worst first. Each has the text `data.state_NAME`. */
export const BACKUP_STATES = {
  restoreFailed: 'failed',
  restoring: 'moving',
  massChange: 'failed',
  failed: 'degraded',
  overdue: 'degraded',
  warning: 'degraded',
  off: 'alone',
  running: 'moving',
  empty: 'alone',
  partial: 'alone',
  manual: 'stopped',
  current: 'well',
  noData: 'stopped',
} as const satisfies Record<string, Condition>
export type BackupState = keyof typeof BACKUP_STATES

const UNSUPPORTED_KINDS = ['ReplicatedVolume', 'SharedDisk']

export const toMs = (time: Timestamp | undefined) => (time ? timestampMs(time) : 0)
export const getBackups = (view: GroupView) => view.backup?.status?.backups ?? []

/** Return the newest backup, except one from before a restore, which has the data that someone wanted to be rid of. */
export const getLatest = (backups: readonly GroupBackupInfo[]) =>
  backups.filter(({ reason }) => reason !== 'undo').at(-1)

/** Return whether the group has data that hasys can back up. */
export const canBackUp = (view: GroupView) =>
  view.resources.some(({ kind }) => kind === 'ReplicatedDirectory' || kind === 'PostgreSQL')

/** Return the report of the replica that has read pgBackRest's repository, or else that of any replica. */
export function getDatabaseBackups({ database }: ResourceView): PostgreSQLBackupStatus | undefined {
  const reports = database?.replicas.flatMap(({ details }) => details?.backup ?? []) ?? []
  return reports.find((report) => report.hasReadRepository) ?? reports[0]
}

const getDatabaseReports = (view: GroupView) =>
  view.resources.flatMap((resource) => getDatabaseBackups(resource) ?? [])

export const isSetUp = (view: GroupView) => view.backup !== undefined || getDatabaseReports(view).length > 0

export const isRestoring = ({ restore }: GroupView) =>
  ['Fetching', 'Keeping', 'Replacing'].includes(restore?.phase ?? '')

/** Return the time at which the part with the oldest backup was last backed up, or 0 if a part never was. */
export function getLastBackupTime(view: GroupView): number {
  const times = getDatabaseReports(view).map(({ backups }) =>
    toMs(backups.filter((backup) => backup.inHistory).at(-1)?.finished),
  )
  if (view.backup) times.push(toMs(getBackups(view).at(-1)?.time))
  return times.length ? Math.min(...times) : 0
}

/** Return the causes of failed backups and the warnings about repositories. */
export function getBackupProblems(view: GroupView): string[] {
  const replicas = view.resources.flatMap(({ database }) => database?.replicas ?? [])
  const { failure = '', warning = '' } = view.backup?.status ?? {}
  const problems = [failure, warning, ...replicas.map(({ details }) => details?.backup?.warning ?? '')]
  return [...new Set(problems)].filter(Boolean)
}

export const isOverdue = (view: GroupView) =>
  Boolean(view.backup?.overdue) || getDatabaseReports(view).some((report) => report.overdue)

/** Return the paths and resources whose data is in no backup. */
export function getUncovered(view: GroupView): string[] {
  const isUncovered = (resource: ResourceView) =>
    ['ReplicatedDirectory', 'PostgreSQL', ...UNSUPPORTED_KINDS].includes(resource.kind) &&
    !getDatabaseBackups(resource)
  return (
    view.backup?.notCovered ?? view.resources.filter(isUncovered).map(({ kind, name }) => `${kind}/${name}`)
  )
}

export interface MassChange {
  /** The first backup that found the change. */
  readonly first: GroupBackupInfo
  /** The last intact backup, if the status lists it. */
  readonly before?: GroupBackupInfo
}

/** Return the part of the mass change that the cluster reports and that the user has not dismissed. */
export function findMassChange(view: GroupView, dismissedUntil = 0): MassChange | undefined {
  const backups = getBackups(view)
  const first = backups.find(
    ({ id, time }) => view.backup?.recentChanges.includes(id) && toMs(time) > dismissedUntil,
  )
  return first && { first, before: backups.find(({ id }) => id === first.lastIntact) }
}

export function getBackupState(view: GroupView, dismissedUntil = 0): BackupState {
  const databases = getDatabaseReports(view)
  const status = view.backup?.status
  if (view.restore?.phase === 'Failed') return 'restoreFailed'
  if (isRestoring(view)) return 'restoring'
  if (findMassChange(view, dismissedUntil)) return 'massChange'
  if (status?.failure) return 'failed'
  if (isOverdue(view)) return 'overdue'
  if (getBackupProblems(view).length) return 'warning'
  if (!isSetUp(view)) return getUncovered(view).length ? 'off' : 'noData'
  if (status?.running || databases.some((report) => report.running)) return 'running'
  if (!getLastBackupTime(view)) return 'empty'
  if (getUncovered(view).length || status?.notes) return 'partial'
  const isManual = view.backup?.spec?.every?.seconds === 0n || databases.some((report) => !report.nextDue)
  return isManual ? 'manual' : 'current'
}
