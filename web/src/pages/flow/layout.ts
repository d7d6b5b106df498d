// The layout of the flow diagram. It is computed by ELK, which only this page loads.

import ELK from 'elkjs/lib/elk.bundled.js'
import type { ElkNode } from 'elkjs/lib/elk-api'
import { useEffect, useState } from 'react'
import type { Manifest } from '../../form/manifests'

export const WIDTH = 210
export const HEIGHT = 62

export interface Point {
  x: number
  y: number
}

export interface FlowLayout {
  readonly steps: ReadonlyMap<string, Point>
  /** The bend points of each arrow, which route it around the steps in between. */
  readonly arrows: ReadonlyMap<string, readonly Point[]>
}

const EMPTY_LAYOUT: FlowLayout = { steps: new Map(), arrows: new Map() }
const elk = new ELK()

async function computeLayout(steps: readonly Manifest[], vertical: boolean): Promise<FlowLayout> {
  const names = new Set(steps.map((step) => step.metadata.name))
  const graph: ElkNode = {
    id: 'flow',
    layoutOptions: {
      'elk.algorithm': 'layered',
      'elk.direction': vertical ? 'DOWN' : 'RIGHT',
      'elk.layered.spacing.nodeNodeBetweenLayers': '70',
      'elk.spacing.nodeNode': '24',
      'elk.spacing.edgeNode': '20',
      'elk.layered.considerModelOrder.strategy': 'NODES_AND_EDGES',
    },
    children: [...names].map((id) => ({
      id,
      width: WIDTH,
      height: HEIGHT,
      layoutOptions: { 'elk.portConstraints': 'FIXED_POS' },
      ports: [
        { id: `${id} in`, ...(vertical ? { x: WIDTH / 2, y: 0 } : { x: 0, y: HEIGHT / 2 }) },
        { id: `${id} out`, ...(vertical ? { x: WIDTH / 2, y: HEIGHT } : { x: WIDTH, y: HEIGHT / 2 }) },
      ],
    })),
    edges: steps.flatMap((step) =>
      ((step.spec.after ?? []) as string[])
        .filter((dependency) => names.has(dependency))
        .map((dependency) => ({
          id: `${dependency} ${step.metadata.name}`,
          sources: [`${dependency} out`],
          targets: [`${step.metadata.name} in`],
        })),
    ),
  }
  const { children = [], edges = [] } = await elk.layout(graph)
  return {
    steps: new Map(children.map(({ id, x = 0, y = 0 }) => [id, { x, y }])),
    arrows: new Map(
      edges.map(({ id, sections = [] }) => [
        id,
        sections.flatMap((section) => [section.startPoint, ...(section.bendPoints ?? []), section.endPoint]),
      ]),
    ),
  }
}

/** Return the layout, and recompute it whenever a step or an arrow is added or removed. */
export function useFlowLayout(steps: readonly Manifest[], vertical: boolean): FlowLayout {
  const [layout, setLayout] = useState(EMPTY_LAYOUT)
  const graphKey = steps.map((step) => `${step.metadata.name}<${(step.spec.after ?? []).join()}`).join(' ')
  // biome-ignore lint/correctness/useExhaustiveDependencies: other settings do not affect the layout
  useEffect(() => {
    let canceled = false
    computeLayout(steps, vertical).then((computed) => canceled || setLayout(computed))
    return () => {
      canceled = true
    }
  }, [graphKey, vertical])
  return layout
}
