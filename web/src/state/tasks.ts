// Tasks, which are hasys commands that a node runs as root. An administrator's task starts at once, and any other
// user's task waits for `hasys manager approve`.
import { useQueryClient } from '@tanstack/react-query'
import { useMemo } from 'react'
import { ApiError, rpc } from '../api/client'
import { Status, type Task, Tasks } from '../generated/hasys/v1/api_pb'
import { getPreferredLanguage } from '../i18n'
import { isShown, showTask, updateShownTask } from './shownTask'
import type { Cluster } from './snapshot'

export type { Task }

export interface TaskSpec {
  node: string
  /** What the task does, for the dialog and for the administrator who approves it. */
  title: string
  /** The command line after `hasys`. */
  arguments: string[]
  /** The standard input. */
  input?: string
  /** Files for the command's private working directory, by name. */
  files?: Record<string, Uint8Array>
  /** The content for `passphrase-file` and `secret-file` of a data command. It is neither stored nor shown. */
  secrets?: Record<string, string>
}

export interface TaskRunner {
  /** Run a task in the task dialog. The promise resolves when the task ends, however it ends. */
  run(spec: TaskSpec): Promise<Task>
  /** Like `run`, but show the dialog only if the task needs approval or fails. */
  query(spec: TaskSpec): Promise<Task>
}

const FIRST_POLL_MS = 200
const MAX_POLL_MS = 1000
/** How long to follow a task whose node does not respond. A task can restart or reboot its node. */
const MAX_SILENCE_MS = 30 * 60_000

export function isFinished(task: Task): boolean {
  return task.state !== 'WaitingForApproval' && task.state !== 'Running'
}

/** Return the functions that run tasks in a cluster. They reject only if the task is refused or cannot be followed. */
export function useTasks(cluster: string): TaskRunner {
  const queryClient = useQueryClient()
  return useMemo(
    () => ({
      async run(spec) {
        const task = await submitTask(cluster, spec)
        showTask(cluster, task)
        const result = await followTask(cluster, task)
        queryClient.invalidateQueries({ queryKey: ['tasks', cluster] })
        return result
      },
      async query(spec) {
        const task = await submitTask(cluster, spec)
        if (task.awaitApproval) showTask(cluster, task)
        const result = await followTask(cluster, task)
        if (result.state === 'Failed' || result.state === 'Interrupted') showTask(cluster, result)
        else if (isShown(result)) showTask(cluster, undefined)
        return result
      },
    }),
    [cluster, queryClient],
  )
}

/** Return the name of a server that can run a task that concerns no particular node. Empty means any server. */
export function pickTaskNode(cluster: Cluster): string {
  const servers = [...cluster.nodes.values()].filter((node) => node.role !== 'Witness')
  // Without a majority, the states of the other nodes are outdated, but the responding server is certainly up.
  if (!cluster.view?.quorum) return servers.find((node) => node.name === cluster.view?.member)?.name ?? ''
  return servers.find((node) => node.state === 'Ready' || node.state === 'Drained')?.name ?? ''
}

/** Apply manifests with `hasys apply`, for a user whose own permissions are not sufficient. */
export function applyAsTask(
  tasks: TaskRunner,
  cluster: Cluster,
  manifests: string,
  title: string,
  options: string[] = [],
): Promise<Task> {
  return tasks.run({
    node: pickTaskNode(cluster),
    title,
    arguments: ['apply', '-f', '-', ...options],
    input: manifests,
  })
}

/** Submit a task without showing it, for a page that presents its approval and its progress itself. */
export async function submitTask(cluster: string, { node, secrets = {}, ...spec }: TaskSpec): Promise<Task> {
  // The role is read again, because a cached one may be missing or outdated.
  const role = (await rpc(Status.method.get, { noWait: true }, cluster)).cluster?.role
  const encoded = Object.entries(secrets).map(
    ([name, text]) => [name, new TextEncoder().encode(text)] as const,
  )
  const request = {
    node,
    spec: {
      ...spec,
      secrets: Object.fromEntries(encoded),
      title: spec.title.slice(0, 200),
      language: getPreferredLanguage(),
    },
    awaitApproval: role !== 'Administrator',
    requestId: crypto.getRandomValues(new Uint32Array(4)).join('-'),
  }
  return rpc(Tasks.method.submit, request, cluster)
}

/** Show an earlier task in the dialog, and follow it if it has not ended. */
export async function reopenTask(cluster: string, { node, id }: Task): Promise<void> {
  const task = await rpc(Tasks.method.get, { node, id }, cluster)
  showTask(cluster, task)
  if (!isFinished(task)) followTask(cluster, task).catch(() => {}) // The dialog shows the error.
}

/** Poll a task until it ends, and keep the dialog up to date. */
export async function followTask(cluster: string, initial: Task): Promise<Task> {
  let task = initial
  let delay = FIRST_POLL_MS
  let lastResponse = performance.now()
  do {
    await new Promise((resolve) => setTimeout(resolve, delay))
    delay = Math.min(MAX_POLL_MS, delay * 1.2)
    try {
      task = await rpc(Tasks.method.get, { node: task.node, id: task.id }, cluster)
      lastResponse = performance.now()
      updateShownTask(task)
    } catch (error) {
      if (!(error instanceof ApiError)) throw error
      const isTransient = ['unreached', 'unavailable', 'unknown', 'refused'].includes(error.code)
      const hasGivenUp = !isTransient || performance.now() - lastResponse > MAX_SILENCE_MS
      updateShownTask(task, { message: error.message, isRetrying: !hasGivenUp })
      if (hasGivenUp) throw error
    }
  } while (!isFinished(task))
  return task
}

/** Read a file that a task wrote. */
export async function readTaskFile(cluster: string, task: Task, name: string): Promise<Blob> {
  const size = task.files.find((file) => file.name === name)?.size ?? 0n
  const parts: Uint8Array<ArrayBuffer>[] = []
  for (let offset = 0n; offset < size;) {
    const request = { node: task.node, id: task.id, name, offset }
    const { content } = await rpc(Tasks.method.readFile, request, cluster)
    if (!content.length) throw new Error(`${name}: ${offset} / ${size}`)
    parts.push(content as Uint8Array<ArrayBuffer>)
    offset += BigInt(content.length)
  }
  return new Blob(parts)
}

/** Read the whole output of a task that has ended. The task itself holds only the end of a long one. */
export async function readTaskOutput(cluster: string, { node, id }: Task): Promise<string> {
  const parts: Uint8Array<ArrayBuffer>[] = []
  let offset = 0n
  do {
    const { content } = await rpc(Tasks.method.readFile, { node, id, name: '/dev/stdout', offset }, cluster)
    parts.push(content as Uint8Array<ArrayBuffer>)
    offset += BigInt(content.length)
  } while (parts.at(-1)?.length)
  return new Blob(parts).text()
}
