// The store that exposes the live snapshot to React.
import { useSyncExternalStore } from 'react'
import { openLiveStream } from '../api/liveStream'
import type { Live } from '../generated/hasys/manager/v1/manager_pb'
import { nameActionsInReasons } from '../i18n/pageActions'
import { appendSamples, type LoadHistory, type LoadSeries, SAMPLE_INTERVAL_MS } from './metrics'
import { applyMessage, type Cluster, EMPTY_SNAPSHOT, type Snapshot, STALE_AFTER_MS } from './snapshot'

let snapshot = EMPTY_SNAPSHOT
/** The snapshot that was rendered last. */
let renderedSnapshot = EMPTY_SNAPSHOT
/** The time of the last message, by the browser's monotonic clock. */
let lastMessageAt = performance.now()
let now = performance.now()
let loadHistory: LoadHistory = new Map()
const listeners = new Set<() => void>()

/** The minimum time between two renders. With 50 clusters, updates arrive continuously. */
const RENDER_INTERVAL_MS = 200
let lastRenderAt = 0
let renderTimer: ReturnType<typeof setTimeout> | undefined

/** Render immediately after an idle period, and batch the updates that follow closely. */
function scheduleRender() {
  const render = () => {
    clearTimeout(renderTimer)
    renderTimer = undefined
    lastRenderAt = performance.now()
    renderedSnapshot = snapshot
    for (const listener of listeners) listener()
  }
  const remaining = lastRenderAt + RENDER_INTERVAL_MS - performance.now()
  // A background tab can delay a timer by a minute, so an overdue render does not wait for the pending one.
  if (remaining <= 0) render()
  else renderTimer ??= setTimeout(render, remaining)
}

function subscribe(listener: () => void) {
  listeners.add(listener)
  return () => {
    listeners.delete(listener)
  }
}

/** Set the initial state before the first render. */
export function initLiveStore(message: Live) {
  lastMessageAt = now = performance.now()
  snapshot = renderedSnapshot = applyMessage(EMPTY_SNAPSHOT, nameActionsInReasons(message))
  loadHistory = appendSamples(loadHistory, snapshot)
}

/**
 * Subscribe to the manager's updates and return a function that unsubscribes. `onReconnected` is called after
 * an interruption.
 */
export function startLiveUpdates(onSessionEnded: () => void, onReconnected: () => void): () => void {
  lastMessageAt = performance.now()
  const stop = openLiveStream({
    onMessage(message, isFirst) {
      if (isFirst && snapshot.time) onReconnected()
      lastMessageAt = now = performance.now()
      snapshot = applyMessage(isFirst ? EMPTY_SNAPSHOT : snapshot, nameActionsInReasons(message))
      if (isFirst) loadHistory = appendSamples(loadHistory, snapshot)
      scheduleRender()
    },
    onSessionEnded,
  })
  let clockOffset = Date.now() - performance.now()
  const tickTimer = setInterval(() => {
    now = performance.now()
    const slept = Date.now() - now - clockOffset // The monotonic clock stops while a laptop sleeps.
    if (slept > STALE_AFTER_MS) lastMessageAt -= slept
    clockOffset += slept
    scheduleRender()
  }, 500)
  const sampleTimer = setInterval(() => {
    loadHistory = appendSamples(loadHistory, snapshot)
  }, SAMPLE_INTERVAL_MS)
  return () => {
    stop()
    clearInterval(tickTimer)
    clearInterval(sampleTimer)
    snapshot = renderedSnapshot = EMPTY_SNAPSHOT
  }
}

/** Return the current time by the manager's clock, in whole milliseconds. The local clock may be wrong. */
export function getManagerTime(): number {
  return snapshot.time ? Math.round(snapshot.time + performance.now() - lastMessageAt) : Date.now()
}

/** Return the whole snapshot. Its parts keep their object identity until they change. */
export function useSnapshot(): Snapshot {
  return useSyncExternalStore(subscribe, () => renderedSnapshot)
}

/** Return the nodes of a cluster without subscribing to them. Use it only for facts that do not change, such as sites. */
export function getNodes(id: string): Cluster['nodes'] {
  return renderedSnapshot.clusters.get(id)?.nodes ?? new Map()
}

export function useCluster(id: string): Cluster | undefined {
  return useSyncExternalStore(subscribe, () => renderedSnapshot.clusters.get(id))
}

/** Return the whole seconds since the manager's last message, or 0 if that was less than 2 seconds ago. */
export function useSnapshotAge(): number {
  return useSyncExternalStore(subscribe, () => {
    const age = Math.floor((now - lastMessageAt) / 1000)
    return age < 2 ? 0 : age
  })
}

/** Return the whole minutes since `time` by the manager's clock, or 0 if `time` is 0. */
export function useAgeInMinutes(time: number): number {
  return useSyncExternalStore(subscribe, () => time && Math.floor((renderedSnapshot.time - time) / 60_000))
}

/** Return whether the displayed data is too old to be trusted. */
export function useIsStale(): boolean {
  return useSyncExternalStore(subscribe, () => now - lastMessageAt > STALE_AFTER_MS)
}

/** Return the recent CPU and memory usage of a node. */
export function useLoadSeries(cluster: string, node: string): LoadSeries | undefined {
  return useSyncExternalStore(subscribe, () => loadHistory.get(`${cluster}/${node}`))
}
