import { BaseEdge, type Edge, type EdgeProps, getBezierPath } from '@xyflow/react'
import type { Point } from './layout'

const CORNER_RADIUS = 10
/**
 * The distance in pixels between the end of an arrow and the center of the handle, which would otherwise hide
 * the arrowhead.
 */
const END_OFFSET = 7

export type ArrowEdge = Edge<{ points: readonly Point[] }, 'arrow'>

/** Render an arrow along its bend points, with rounded corners. */
export function Arrow(props: EdgeProps<ArrowEdge>) {
  const points = props.data?.points ?? []
  const path = points.length > 1 ? buildRoundedPath(points) : getBezierPath(props)[0]
  return <BaseEdge path={path} markerEnd={props.markerEnd} interactionWidth={24} />
}

function buildRoundedPath(points: readonly Point[]): string {
  const getPointTowards = (from: Point, to: Point) => {
    const length = Math.hypot(to.x - from.x, to.y - from.y) || 1
    const fraction = Math.min(CORNER_RADIUS, length / 2) / length
    return `${from.x + (to.x - from.x) * fraction},${from.y + (to.y - from.y) * fraction}`
  }
  return points
    .map((point, index) => {
      const [before, after] = [points[index - 1], points[index + 1]]
      if (!before) return `M${point.x},${point.y}`
      if (!after) {
        const length = Math.hypot(point.x - before.x, point.y - before.y) || 1
        const [x, y] = [(point.x - before.x) / length, (point.y - before.y) / length]
        return `L${point.x - x * END_OFFSET},${point.y - y * END_OFFSET}`
      }
      return `L${getPointTowards(point, before)} Q${point.x},${point.y} ${getPointTowards(point, after)}`
    })
    .join(' ')
}
