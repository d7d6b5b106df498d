// The task that the task dialog shows. It is kept outside React, so that the dialog stays open when the form that
// started the task closes.
import { useSyncExternalStore } from 'react'
import type { Task } from '../generated/hasys/v1/api_pb'

interface PollError {
  message: string
  isRetrying: boolean
}

export interface ShownTask {
  cluster: string
  task: Task
  /** Set while the task's state cannot be read. */
  error?: PollError
}

let shown: ShownTask | undefined
const listeners = new Set<() => void>()

function set(next: ShownTask | undefined) {
  shown = next
  for (const listener of listeners) listener()
}

function subscribe(listener: () => void) {
  listeners.add(listener)
  return () => {
    listeners.delete(listener)
  }
}

/** Open the dialog with a task, or close it. */
export function showTask(cluster: string, task: Task | undefined) {
  set(task && { cluster, task })
}

export function isShown(task: Task): boolean {
  return shown?.task.id === task.id && shown.task.node === task.node
}

/** Update the dialog if it shows this task. */
export function updateShownTask(task: Task, error?: PollError) {
  if (shown && isShown(task)) set({ cluster: shown.cluster, task, error })
}

export function useShownTask(): ShownTask | undefined {
  return useSyncExternalStore(subscribe, () => shown)
}
