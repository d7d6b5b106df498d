// Sentences about a group's ability to fail over, shared by several pages.
import { durationMs } from '@bufbuild/protobuf/wkt'
import { useMemo } from 'react'
import type { GroupView } from '../generated/hasys/v1/api_pb'
import { getLostStandbys } from '../state/alerts'
import { getNodes } from '../state/liveStore'
import { getFirstStandbys } from '../state/sites'
import { useI18n } from './format'

const LONG_BOUND_MS = 30_000

/** Return whether the failover bound consists mostly of start timeouts, so that it says little about a usual failover. */
export function hasLongBound({ failoverBound }: GroupView): boolean {
  return failoverBound !== undefined && durationMs(failoverBound) > LONG_BOUND_MS
}

export function useFailoverText() {
  const i18n = useI18n()
  return useMemo(() => {
    const { t, duration } = i18n
    return {
      /** Explain why the group would not survive the loss of its node. */
      describeRisk(clusterId: string, view: GroupView): string {
        if (view.stopped) return view.reason || t('failover.stopped')
        if (view.inMaintenance) return t('failover.maintenance')
        if (view.paused) return t('failover.paused')
        if (view.failoverMode === 'Manual') return t('failover.manual')
        const lost = getLostStandbys({ nodes: getNodes(clusterId) }, view)
        if (lost.length) return t('failover.untilBack', { names: lost.join(', '), count: lost.length })
        return view.alone || (!view.heldBy && view.reason) || t('failover.alone')
      },
      /** Describe which nodes would take over, and within what time. */
      describeFailover(clusterId: string, view: GroupView): string {
        if (view.seats.length) return t('failover.farm')
        const standbys = getFirstStandbys({ nodes: getNodes(clusterId) }, view)
        const time = view.failoverBound && !hasLongBound(view) ? duration(view.failoverBound) : ''
        return t(time ? 'failover.takesWithin' : 'failover.takes', { node: standbys.join(', '), time })
      },
    }
  }, [i18n])
}
