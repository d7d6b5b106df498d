// Sentences about a group that several pages say.
import { useMemo } from 'react'
import type { GroupView } from '../generated/hasys/v1/api_pb'
import { useWords } from './format'

export function useReasons() {
  const words = useWords()
  return useMemo(() => {
    const { t, said, duration } = words
    return {
      /** Why the loss of its node would not be survived. */
      why(view: GroupView): string {
        if (view.heldBy) return t('reason.noMajority')
        if (view.stopped) return said(view.reason) || t('reason.stopped')
        if (view.paused) return t('reason.paused')
        if (view.failoverMode === 'Manual') return t('reason.manual')
        return said(view.alone || view.reason) || t('reason.alone')
      },
      /** Who would take over, and within what time. */
      survived(view: GroupView): string {
        const others = Object.entries(view.nodes)
          .filter(([node, role]) => role === 'Standby' && node !== view.active)
          .map(([node]) => node)
          .sort()
        const time = view.failoverBound ? duration(view.failoverBound) : ''
        return t(time ? 'reason.takesWithin' : 'reason.takes', { node: others.join(', '), time })
      },
    }
  }, [words])
}
