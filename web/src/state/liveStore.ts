// The live picture as React sees it.
import { useSyncExternalStore } from 'react'
import { listen } from '../api/liveStream'
import type { Live } from '../generated/hasys/manager/v1/manager_pb'
import { type Course, type Courses, STEP, withFigures } from './metrics'
import { after, type Cluster, NOTHING, OLD, type Picture } from './snapshot'

let picture = NOTHING
/** As it was drawn last. */
let shown = NOTHING
/** By the browser's own steady clock. */
let heardAt = performance.now()
let now = performance.now()
let courses: Courses = new Map()
const listeners = new Set<() => void>()

/** Milliseconds between two drawings: 50 clusters have news all the time. */
const PAUSE = 200
let drawn = 0
let waiting: ReturnType<typeof setTimeout> | undefined

/** Draws at once after a quiet moment; what follows closely is drawn together. */
function changed() {
  if (waiting !== undefined) return
  const draw = () => {
    waiting = undefined
    drawn = performance.now()
    shown = picture
    for (const listener of listeners) listener()
  }
  const left = drawn + PAUSE - performance.now()
  if (left <= 0) draw()
  else waiting = setTimeout(draw, left)
}

function subscribe(listener: () => void) {
  listeners.add(listener)
  return () => {
    listeners.delete(listener)
  }
}

/** What is known before anything is drawn. */
export function beginWith(message: Live) {
  heardAt = now = performance.now()
  picture = shown = after(NOTHING, message)
  courses = withFigures(courses, picture)
}

/** Follow the manager until the function that is returned is called. `reconnected`: after an interruption. */
export function follow(ended: () => void, reconnected: () => void): () => void {
  heardAt = performance.now()
  const stop = listen({
    heard(message, first) {
      if (first && picture.time) reconnected()
      heardAt = now = performance.now()
      picture = after(first ? NOTHING : picture, message)
      if (first) courses = withFigures(courses, picture)
      changed()
    },
    ended,
  })
  let before = Date.now() - performance.now()
  const ticks = setInterval(() => {
    now = performance.now()
    const slept = Date.now() - now - before // the steady clock stands still in a laptop that sleeps
    if (slept > OLD) heardAt -= slept
    before += slept
    changed()
  }, 500)
  const figures = setInterval(() => {
    courses = withFigures(courses, picture)
  }, STEP)
  return () => {
    stop()
    clearInterval(ticks)
    clearInterval(figures)
    picture = shown = NOTHING
  }
}

/** The time by the manager's clock, in milliseconds: that of this computer may be wrong. */
export function managerTime(): number {
  return picture.time ? picture.time + performance.now() - heardAt : Date.now()
}

/** All that is known. Its parts are the same objects until they change. */
export function usePicture(): Picture {
  return useSyncExternalStore(subscribe, () => shown)
}

export function useCluster(id: string): Cluster | undefined {
  return useSyncExternalStore(subscribe, () => shown.clusters.get(id))
}

/** Whole seconds since the manager was heard, from 2 on; 0: just now. */
export function useAge(): number {
  return useSyncExternalStore(subscribe, () => {
    const age = Math.floor((now - heardAt) / 1000)
    return age < 2 ? 0 : age
  })
}

/** Is what the page shows too old to be trusted? */
export function useStale(): boolean {
  return useSyncExternalStore(subscribe, () => now - heardAt > OLD)
}

/** How busy a node was lately. */
export function useCourse(cluster: string, node: string): Course | undefined {
  return useSyncExternalStore(subscribe, () => courses.get(`${cluster}/${node}`))
}
