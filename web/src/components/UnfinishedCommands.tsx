import { Alert, Button } from '@mantine/core'
import { Link } from 'wouter'
import { useI18n } from '../i18n/format'
import { replaceNodePath } from '../pages/servers/paths'
import { getReplacedNode } from '../state/servers'
import type { Cluster } from '../state/snapshot'
import { ShellCommand } from './ShellCommand'

/** Show the interrupted commands of a cluster, or of one group, each with its remedy. */
export default function UnfinishedCommands({ cluster, group }: { cluster: Cluster; group?: string }) {
  const { t } = useI18n()
  const records = cluster.view?.unfinishedCommands ?? []
  return records
    .filter((record) => record.interrupted && (!group || [group, ''].includes(record.group)))
    .map(({ name, command, host, remedy, group: ownGroup }) => (
      <Alert key={name} color="red" title={t('cluster.unfinished', { cluster: cluster.name, command, host })}>
        <p>{ownGroup ? t('cluster.unfinishedRemedy') : t('cluster.unfinishedRemedyOnHost', { host })}</p>
        <ShellCommand text={remedy} />
        <p className="small">{t('cluster.unfinishedCancel', { name })}</p>
        {getReplacedNode({ name }) && (
          <Button
            component={Link}
            mt="xs"
            size="xs"
            href={replaceNodePath(cluster.id, getReplacedNode({ name }))}
          >
            {t('servers.continue')}
          </Button>
        )}
      </Alert>
    ))
}
