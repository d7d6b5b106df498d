import { type ReactNode, Suspense, useEffect, useState } from 'react'

/** Milliseconds after which it is drawn although the browser is busy. */
const LATEST = 2000

/** What nobody sees in the first moment: it comes when the browser has drawn the rest. */
export function Later({ children }: { children: ReactNode }) {
  const [now, setNow] = useState(false)
  useEffect(() => whenIdle(() => setNow(true)), [])
  return now && <Suspense>{children}</Suspense>
}

/** Calls it once; the function that is returned takes that back. */
export function whenIdle(act: () => void): () => void {
  if (!('requestIdleCallback' in window)) {
    const timer = setTimeout(act, 200) // Safari
    return () => clearTimeout(timer)
  }
  const asked = requestIdleCallback(act, { timeout: LATEST })
  return () => cancelIdleCallback(asked)
}
