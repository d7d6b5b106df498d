// State that the forms share: the pending call and its result.
import { useQueryClient } from '@tanstack/react-query'
import { useState } from 'react'

export const SETTINGS_KEY = ['notifications']
export const SILENCES_KEY = ['silences']
export const DELIVERIES_KEY = ['deliveries']

/**
 * Return `run`, which makes a call and caches its response, if any, under `key`. If the call fails, `run`
 * returns false and `errorMessage` holds the reason. A successful call also invalidates the query
 * `invalidatedKey`.
 */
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
