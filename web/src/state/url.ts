// Page state is stored in the URL, so that a shared link shows the same view.
import { useCallback } from 'react'
import { useSearchParams } from 'wouter'
import { BASE_PATH } from '../api/basePath'
import { formatRange } from './eventHistory'

/**
 * Return the value of the query parameter `name` and its setter. An empty string means that the parameter is
 * absent.
 */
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
export const recoveryPath = (cluster: string) => `${clusterPath(cluster)}/recovery`
export const groupPath = (cluster: string, group: string) => `${clusterPath(cluster)}/groups/${encode(group)}`
export const nodePath = (cluster: string, node: string) => `${clusterPath(cluster)}/nodes/${encode(node)}`
export const groupSettingsPath = (cluster: string, group: string) => `${groupPath(cluster, group)}/settings`
/** Return the path of the form that adds parts to a group. `values` fills in its fields `unit`, `path` and `skip`. */
export const addPartsPath = (cluster: string, group: string, values: Record<string, string> = {}) =>
  `${groupSettingsPath(cluster, group)}?${new URLSearchParams({ tab: 'parts', ...values })}`
export const groupBackupsPath = (cluster: string, group: string) => `${groupPath(cluster, group)}/backups`
export const repositoryRestorePath = (cluster: string) => `${clusterPath(cluster)}/restore`
/** The option of `navigate` with which the page of a new group begins with the offer of backups. */
export const NEW_GROUP = { state: 'newGroup' }
export const flowPath = (cluster: string, group: string) => `${groupPath(cluster, group)}/flow`

/**
 * Return the path of an event search. `from` and `until` are in milliseconds. `open` is the key of the move
 * to expand.
 */
export function eventsPath(find: string, from: number, until: number, open = ''): string {
  const params = new URLSearchParams({ find, time: formatRange(from, until) })
  if (open) params.set('open', open)
  return `/events?${params}`
}

/**
 * The path to which the single sign-on provider redirects the browser. The provider's administrator must
 * register it.
 */
export const SSO_CALLBACK_PATH = `${BASE_PATH}/signed-on`

/** The page of the pop-up window in which a user of single sign-on confirms their identity. */
export const SSO_CONFIRMATION_URL = `${SSO_CALLBACK_PATH}?confirm`
/** The broadcast channel on which that window reports success. */
export const CONFIRMATION_CHANNEL = 'hasys-confirmed'
