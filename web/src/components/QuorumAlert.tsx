import { Alert, Button } from '@mantine/core'
import { Link } from 'wouter'
import { useI18n } from '../i18n/format'
import { isPairWithoutLeader } from '../state/health'
import { hasCompetingSurvivor } from '../state/recovery'
import type { Cluster } from '../state/snapshot'
import { recoveryPath } from '../state/url'

/** Explain the state of a cluster without a quorum or with two serving sites, and link to its recovery. */
export function QuorumAlert({ cluster }: { cluster: Cluster }) {
  const { t } = useI18n()
  const view = cluster.view
  if (!view || ((view.quorum || isPairWithoutLeader(cluster)) && !view.rival)) return null
  if (hasCompetingSurvivor(cluster)) {
    return <Alert color="red">{t('quorum.chooseSurvivor', { leader: view.leader, rival: view.rival })}</Alert>
  }
  return (
    <Alert color="red" title={t(view.rival ? 'quorum.competingSites' : 'quorum.title')}>
      {view.rival ? <p>{t('quorum.choose', { rival: view.rival })}</p> : <QuorumLoss cluster={cluster} />}
      <Button component={Link} href={recoveryPath(cluster.id)} color="red" mt="sm">
        {t('quorum.open')}
      </Button>
    </Alert>
  )
}

function QuorumLoss({ cluster }: { cluster: Cluster }) {
  const { t } = useI18n()
  const missing = [...cluster.nodes.values()].filter((node) => node.state === 'Lost').map((node) => node.name)
  const held = [...cluster.groups.values()].flatMap(({ view }) =>
    view?.heldBy ? [`${view.name} (${view.heldBy})`] : [],
  )
  const keepsGroups = cluster.view?.policy || cluster.view?.absentVoter || held.length
  return (
    <>
      <p>{t(keepsGroups ? 'quorum.holds' : 'quorum.stops')}</p>
      {held.length > 0 && <p>{t('quorum.serving', { names: held.join(', ') })}</p>}
      <p>
        <b>
          {missing.length ? t('quorum.start', { names: missing.join(', ') }) : t('recovery.repairNetwork')}
        </b>
      </p>
    </>
  )
}
