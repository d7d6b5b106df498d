// The live picture as React sees it.
import { useSyncExternalStore } from 'react'
import { openLiveStream } from '../api/liveStream'
import type { Live } from '../generated/hasys/manager/v1/manager_pb'
import { appendSamples, type LoadHistory, type LoadSeries, SAMPLE_INTERVAL_MS } from './metrics'
import { applyMessage, type Cluster, EMPTY_SNAPSHOT, type Snapshot, STALE_AFTER_MS } from './snapshot'

let snapshot = EMPTY_SNAPSHOT
/** As it was drawn last. */
let renderedSnapshot = EMPTY_SNAPSHOT
/** By the browser's own steady clock. */
let lastMessageAt = performance.now()
let now = performance.now()
let loadHistory: LoadHistory = new Map()
const listeners = new Set<() => void>()

/** Milliseconds between two drawings: 50 clusters have news all the time. */
const RENDER_INTERVAL_MS = 200
let lastRenderAt = 0
let renderTimer: ReturnType<typeof setTimeout> | undefined

/** Draws at once after a quiet moment; what follows closely is drawn together. */
function scheduleRender() {
  if (renderTimer !== undefined) return
  const render = () => {
    renderTimer = undefined
    lastRenderAt = performance.now()
    renderedSnapshot = snapshot
    for (const listener of listeners) listener()
  }
  const remaining = lastRenderAt + RENDER_INTERVAL_MS - performance.now()
  if (remaining <= 0) render()
  else renderTimer = setTimeout(render, remaining)
}

function subscribe(listener: () => void) {
  listeners.add(listener)
  return () => {
    listeners.delete(listener)
  }
}

/** What is known before anything is drawn. */
export function initLiveStore(message: Live) {
  lastMessageAt = now = performance.now()
  snapshot = renderedSnapshot = applyMessage(EMPTY_SNAPSHOT, message)
  loadHistory = appendSamples(loadHistory, snapshot)
}

/** Follow the manager until the function that is returned is called. `reconnected`: after an interruption. */
export function startLiveUpdates(onSessionEnded: () => void, onReconnected: () => void): () => void {
  lastMessageAt = performance.now()
  const stop = openLiveStream({
    onMessage(message, isFirst) {
      if (isFirst && snapshot.time) onReconnected()
      lastMessageAt = now = performance.now()
      snapshot = applyMessage(isFirst ? EMPTY_SNAPSHOT : snapshot, message)
      if (isFirst) loadHistory = appendSamples(loadHistory, snapshot)
      scheduleRender()
    },
    onSessionEnded,
  })
  let clockOffset = Date.now() - performance.now()
  const tickTimer = setInterval(() => {
    now = performance.now()
    const slept = Date.now() - now - clockOffset // the steady clock stands still in a laptop that sleeps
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

/** The time by the manager's clock, in milliseconds: that of this computer may be wrong. */
export function getManagerTime(): number {
  return snapshot.time ? snapshot.time + performance.now() - lastMessageAt : Date.now()
}

/** All that is known. Its parts are the same objects until they change. */
export function useSnapshot(): Snapshot {
  return useSyncExternalStore(subscribe, () => renderedSnapshot)
}

export function useCluster(id: string): Cluster | undefined {
  return useSyncExternalStore(subscribe, () => renderedSnapshot.clusters.get(id))
}

/** Whole seconds since the manager was heard, from 2 on; 0: just now. */
export function useSnapshotAge(): number {
  return useSyncExternalStore(subscribe, () => {
    const age = Math.floor((now - lastMessageAt) / 1000)
    return age < 2 ? 0 : age
  })
}

/** Is what the page shows too old to be trusted? */
export function useIsStale(): boolean {
  return useSyncExternalStore(subscribe, () => now - lastMessageAt > STALE_AFTER_MS)
}

/** How busy a node was lately. */
export function useLoadSeries(cluster: string, node: string): LoadSeries | undefined {
  return useSyncExternalStore(subscribe, () => loadHistory.get(`${cluster}/${node}`))
}
