import { Anchor } from '@mantine/core'
import type { Protection } from '../generated/hasys/manager/v1/manager_pb'

/** List the address at which each node serves an emergency instance. */
export function EmergencyAddresses({ protection }: { protection: Protection }) {
  return (
    <ul style={{ listStyle: 'none', margin: 0, padding: 0 }}>
      {protection.emergencyAddresses.map(({ node, url }) => (
        <li key={node} style={{ paddingBlock: 2 }}>
          {node}:{' '}
          <Anchor underline="always" inherit c="inherit" href={url}>
            {url}
          </Anchor>
        </li>
      ))}
    </ul>
  )
}
