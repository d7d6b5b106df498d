// What a page shows is in its address: a colleague who gets the link sees the same.
import { useCallback } from 'react'
import { useSearchParams } from 'wouter'
import { ROOT } from '../api/basePath'
import { showRange } from './eventHistory'

/** A word in the address, `?name=value`. Empty means that it is not there. */
export function useAddress(name: string): [string, (value: string) => void] {
  const [words, setWords] = useSearchParams()
  const set = useCallback(
    (value: string) =>
      setWords(
        (before) => {
          const made = new URLSearchParams(before)
          if (value) made.set(name, value)
          else made.delete(name)
          return made
        },
        { replace: true },
      ),
    [name, setWords],
  )
  return [words.get(name) ?? '', set]
}

const part = encodeURIComponent
export const toCluster = (cluster: string) => `/clusters/${part(cluster)}`
export const toClusterSettings = (cluster: string) => `${toCluster(cluster)}/settings`
export const toGroup = (cluster: string, group: string) => `${toCluster(cluster)}/groups/${part(group)}`
export const toNode = (cluster: string, node: string) => `${toCluster(cluster)}/nodes/${part(node)}`
export const toSettings = (cluster: string, group: string) => `${toGroup(cluster, group)}/settings`
export const toFlow = (cluster: string, group: string) => `${toGroup(cluster, group)}/flow`

/** Events of a search in a time, in milliseconds; `open`: the move among them that is meant. */
export function toEvents(find: string, from: number, until: number, open = ''): string {
  const words = new URLSearchParams({ find, time: showRange(from, until) })
  if (open) words.set('open', open)
  return `/events?${words}`
}

/** Where the company's own login sends the browser back to: whoever runs it registers this address. */
export const SIGNED = `${ROOT}/signed-on`
