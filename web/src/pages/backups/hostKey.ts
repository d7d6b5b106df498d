import { useState } from 'react'
import type { Task } from '../../state/tasks'

const FINGERPRINT = /SHA256:[A-Za-z0-9+/]{43}/

/** Return the fingerprint that a task last printed for this location, and the function that finds it in a task. */
export function useHostKey(location: string): [string, (task: Task) => string | undefined] {
  const [seen, setSeen] = useState({ location, fingerprint: '' })
  const readFrom = (task: Task) => {
    const fingerprint = FINGERPRINT.exec(task.errors + task.output)?.[0]
    if (fingerprint) setSeen({ location, fingerprint })
    return fingerprint
  }
  return [seen.location === location ? seen.fingerprint : '', readFrom]
}
