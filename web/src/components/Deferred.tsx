import { type ReactNode, Suspense, useEffect, useState } from 'react'

/** Milliseconds after which it is drawn although the browser is busy. */
const IDLE_TIMEOUT_MS = 2000

/** What nobody sees in the first moment: it comes when the browser has drawn the rest. */
export function Deferred({ children }: { children: ReactNode }) {
  const [ready, setReady] = useState(false)
  useEffect(() => runWhenIdle(() => setReady(true)), [])
  return ready && <Suspense>{children}</Suspense>
}

/** Calls it once; the function that is returned takes that back. */
export function runWhenIdle(callback: () => void): () => void {
  if (!('requestIdleCallback' in window)) {
    const timer = setTimeout(callback, 200) // Safari
    return () => clearTimeout(timer)
  }
  const handle = requestIdleCallback(callback, { timeout: IDLE_TIMEOUT_MS })
  return () => cancelIdleCallback(handle)
}
