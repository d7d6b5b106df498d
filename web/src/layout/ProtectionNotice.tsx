import { lazy, Suspense } from 'react'
import { useVisitor } from '../state/visitor'

const ProtectionBanner = lazy(() => import('./ProtectionBanner'))

/** Load the banner of a protected manager at once, because it cannot be loaded after the connection is lost. */
export function ProtectionNotice({ isDisconnected = false }: { isDisconnected?: boolean }) {
  const { protection } = useVisitor()
  if (!protection) return null
  return (
    <Suspense>
      <ProtectionBanner protection={protection} isDisconnected={isDisconnected} />
    </Suspense>
  )
}
