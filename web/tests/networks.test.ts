import { create } from '@bufbuild/protobuf'
import { expect, test } from 'vitest'
import { NodeViewSchema } from '../src/generated/hasys/v1/api_pb'
import { getMonitorNodes } from '../src/state/monitors'
import { getHeartbeatPairs } from '../src/state/networks'

const at = (seconds: number) => ({ seconds: BigInt(seconds), nanos: 0 })

test('each pair of nodes reports every network, with the start time of a fault', () => {
  const nodes = [
    create(NodeViewSchema, { name: 'w', role: 'Witness', state: 'Ready', addresses: ['10.0.0.3'] }),
    create(NodeViewSchema, {
      name: 'n2',
      role: 'Voter',
      state: 'Lost',
      addresses: ['10.0.0.2', '10.1.0.2'],
    }),
    create(NodeViewSchema, {
      name: 'n1',
      role: 'Voter',
      state: 'Ready',
      addresses: ['10.0.0.1', '10.1.0.1'],
      lost: [
        { node: 'n2', network: 1, since: at(60) },
        { node: 'n2', network: 1, large: true, since: at(50) },
        { node: 'w', network: 0, large: true, since: at(70) },
      ],
    }),
  ]
  const summary = getHeartbeatPairs(nodes).map(({ nodes: names, paths }) => [
    names.join(' '),
    ...paths.map((path) => `${path.state} ${path.since?.seconds ?? ''}`.trim()),
  ])
  expect(summary).toEqual([
    ['n1 n2', 'healthy', 'unreachable 50'],
    ['n1 w', 'small 70'],
    ['n2 w', 'unknown'],
  ])
})

test('a monitor runs on its configured nodes, or on all nodes if the group is not running', () => {
  const nodes = ['n1', 'n2', 'n3']
  expect(getMonitorNodes(undefined, nodes, 'n2')).toEqual(['n2'])
  expect(getMonitorNodes('Standby', nodes, 'n2')).toEqual(['n1', 'n3'])
  expect(getMonitorNodes('All', nodes, 'n2')).toEqual(nodes)
  expect(getMonitorNodes('Active', nodes, '')).toEqual(nodes)
})
