import { useI18n } from '../i18n/format'
import { useLoadSeries } from '../state/liveStore'
import { Sparkline } from './Sparkline'

/** Show a node's current CPU or memory usage, with a sparkline of the last two minutes. */
export function NodeLoad({
  cluster,
  node,
  metric,
  width,
}: {
  cluster: string
  node: string
  metric: 'cpu' | 'memory'
  width?: number
}) {
  const { percent } = useI18n()
  const values = useLoadSeries(cluster, node)?.[metric] ?? []
  const last = values.at(-1)
  if (last === undefined) return <span className="quiet">–</span>
  return (
    <span className="row">
      <span style={{ minWidth: 38, textAlign: 'right' }}>{percent(last)}</span>
      <Sparkline values={values} width={width} />
    </span>
  )
}
