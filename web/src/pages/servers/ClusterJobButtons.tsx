import { Button, Menu } from '@mantine/core'
import { Link } from 'wouter'
import { useI18n } from '../../i18n/format'
import type { Cluster } from '../../state/snapshot'
import { addNodePath, patchPath } from './paths'

/** Link to the pages that add and patch nodes. With several clusters, each button opens a menu of them. */
export function ClusterJobButtons({ clusters }: { clusters: Cluster[] }) {
  const { t } = useI18n()
  const permitted = clusters.filter((cluster) => cluster.role && cluster.role !== 'Viewer')
  const [first] = permitted
  if (!first) return null
  const jobs = [
    { text: t('patch.title'), getPath: patchPath },
    { text: t('servers.add'), getPath: addNodePath },
  ]
  return (
    <div className="row wrap">
      {jobs.map(({ text, getPath }) =>
        permitted.length === 1 ? (
          <Button key={text} component={Link} href={getPath(first.id)} variant="default">
            {text}
          </Button>
        ) : (
          <Menu key={text} position="bottom-end">
            <Menu.Target>
              <Button variant="default">{text}</Button>
            </Menu.Target>
            <Menu.Dropdown mah={360} style={{ overflowY: 'auto' }}>
              {permitted.map((cluster) => (
                <Menu.Item key={cluster.id} component={Link} href={getPath(cluster.id)}>
                  {cluster.name}
                </Menu.Item>
              ))}
            </Menu.Dropdown>
          </Menu>
        ),
      )}
    </div>
  )
}
