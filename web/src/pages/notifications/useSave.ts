// What the forms share: a call that is under way, and what it was answered.
import { useQueryClient } from '@tanstack/react-query'
import { useState } from 'react'

export const SETTINGS_KEY = ['notifications']
export const SILENCES_KEY = ['silences']
export const DELIVERIES_KEY = ['deliveries']

/** `run` makes a call and keeps its answer, if there is one, as the data of `key`; false: it was refused, and `trouble` says
 * why. `renew`: what else is different then. */
export function useSave(key: readonly string[], invalidatedKey?: readonly string[]) {
  const queryClient = useQueryClient()
  const [errorMessage, setErrorMessage] = useState('')
  const [busy, setBusy] = useState(false)
  const run = async (call: () => Promise<unknown>): Promise<boolean> => {
    setBusy(true)
    setErrorMessage('')
    try {
      const response = await call()
      if (response !== undefined) queryClient.setQueryData(key, response)
      if (invalidatedKey) queryClient.invalidateQueries({ queryKey: invalidatedKey })
      return true
    } catch (error) {
      setErrorMessage(error instanceof Error ? error.message : String(error))
      return false
    } finally {
      setBusy(false)
    }
  }
  return { run, busy, errorMessage }
}
