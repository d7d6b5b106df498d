// What the forms share: a call that is under way, and what it was answered.
import { useQueryClient } from '@tanstack/react-query'
import { useState } from 'react'

export const SETTINGS = ['notifications']
export const SILENCES = ['silences']
export const DELIVERIES = ['deliveries']

/** `run` makes a call and keeps its answer, if there is one, as the data of `key`; false: it was refused, and `trouble` says
 * why. `renew`: what else is different then. */
export function useSaving(key: readonly string[], renew?: readonly string[]) {
  const queries = useQueryClient()
  const [trouble, setTrouble] = useState('')
  const [busy, setBusy] = useState(false)
  const run = async (call: () => Promise<unknown>): Promise<boolean> => {
    setBusy(true)
    setTrouble('')
    try {
      const answer = await call()
      if (answer !== undefined) queries.setQueryData(key, answer)
      if (renew) queries.invalidateQueries({ queryKey: renew })
      return true
    } catch (error) {
      setTrouble(error instanceof Error ? error.message : String(error))
      return false
    } finally {
      setBusy(false)
    }
  }
  return { run, busy, trouble }
}
