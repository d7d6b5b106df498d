// What a page shows is in its address: a colleague who gets the link sees the same.
import { useCallback } from 'react'
import { useSearchParams } from 'wouter'
import { BASE_PATH } from '../api/basePath'
import { formatRange } from './eventHistory'

/** A word in the address, `?name=value`. Empty means that it is not there. */
export function useUrlParam(name: string): [string, (value: string) => void] {
  const [params, setParams] = useSearchParams()
  const setValue = useCallback(
    (value: string) =>
      setParams(
        (previous) => {
          const next = new URLSearchParams(previous)
          if (value) next.set(name, value)
          else next.delete(name)
          return next
        },
        { replace: true },
      ),
    [name, setParams],
  )
  return [params.get(name) ?? '', setValue]
}

const encode = encodeURIComponent
export const clusterPath = (cluster: string) => `/clusters/${encode(cluster)}`
export const clusterSettingsPath = (cluster: string) => `${clusterPath(cluster)}/settings`
export const groupPath = (cluster: string, group: string) => `${clusterPath(cluster)}/groups/${encode(group)}`
export const nodePath = (cluster: string, node: string) => `${clusterPath(cluster)}/nodes/${encode(node)}`
export const groupSettingsPath = (cluster: string, group: string) => `${groupPath(cluster, group)}/settings`
export const flowPath = (cluster: string, group: string) => `${groupPath(cluster, group)}/flow`

/** Events of a search in a time, in milliseconds; `open`: the move among them that is meant. */
export function eventsPath(find: string, from: number, until: number, open = ''): string {
  const params = new URLSearchParams({ find, time: formatRange(from, until) })
  if (open) params.set('open', open)
  return `/events?${params}`
}

/** Where the company's own login sends the browser back to: whoever runs it registers this address. */
export const SSO_CALLBACK_PATH = `${BASE_PATH}/signed-on`
