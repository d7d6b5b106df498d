import { useWords } from '../i18n/format'
import { useCourse } from '../state/liveStore'
import { Spark } from './Sparkline'

/** Processor or memory of a node: now, and in the last two minutes. */
export function Load({
  cluster,
  node,
  of,
  width,
}: {
  cluster: string
  node: string
  of: 'cpu' | 'memory'
  width?: number
}) {
  const { percent } = useWords()
  const values = useCourse(cluster, node)?.[of] ?? []
  const last = values.at(-1)
  if (last === undefined) return <span className="quiet">–</span>
  return (
    <span className="row">
      <span style={{ minWidth: 38, textAlign: 'right' }}>{percent(last)}</span>
      <Spark values={values} width={width} />
    </span>
  )
}
