import { type ReactNode, Suspense, useEffect, useState } from 'react'

/** The time after which the callback runs even if the browser is still busy. */
const IDLE_TIMEOUT_MS = 2000

/** Render content that is not visible at first, after the browser has rendered everything else. */
export function Deferred({ children }: { children: ReactNode }) {
  const [ready, setReady] = useState(false)
  useEffect(() => runWhenIdle(() => setReady(true)), [])
  return ready && <Suspense>{children}</Suspense>
}

/** Run `callback` once when the browser is idle. Return a function that cancels it. */
export function runWhenIdle(callback: () => void): () => void {
  if (!('requestIdleCallback' in window)) {
    const timer = setTimeout(callback, 200) // Safari has no requestIdleCallback.
    return () => clearTimeout(timer)
  }
  const handle = requestIdleCallback(callback, { timeout: IDLE_TIMEOUT_MS })
  return () => cancelIdleCallback(handle)
}
