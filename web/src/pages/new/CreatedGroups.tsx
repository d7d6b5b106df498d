import { Button } from '@mantine/core'
import { Link } from 'wouter'
import { Act } from '../../components/ActionMenu'
import { Health } from '../../components/Health'
import { Panel } from '../../components/Panel'
import { useWords } from '../../i18n/format'
import { groupOffers } from '../../state/actions'
import { groupCondition } from '../../state/health'
import { useRights } from '../../state/permissions'
import type { Cluster } from '../../state/snapshot'
import { toGroup } from '../../state/url'

/** It is stored: how it starts, live, and then the proof that it moves. */
export function Done({ cluster, groups }: { cluster: Cluster; groups: readonly string[] }) {
  return groups.map((name) => <Started key={name} cluster={cluster} name={name} />)
}

function Started({ cluster, name }: { cluster: Cluster; name: string }) {
  const { t, said } = useWords()
  const rights = useRights(cluster.id, name)
  const view = cluster.groups.get(name)?.view
  const { reason = '', resources = [] } = view ?? {}
  const told = resources
    .map(({ message }) => message)
    .filter((message) => message && !reason.includes(message))
  const moves = view ? groupOffers(view).filter((one) => one.name === 'switchover') : []
  return (
    <Panel title={name} aside={view && <Health condition={groupCondition(view)} />}>
      <div className="stack" aria-live="polite">
        <p>{view?.active ? t('new.runs', { node: view.active }) : t('new.starting')}</p>
        {[reason, ...new Set(told)].filter(Boolean).map((text) => (
          <p key={text} className="warn">
            {said(text)}
          </p>
        ))}
        {moves.length > 0 && <p>{t('new.try')}</p>}
        <div className="row wrap">
          {moves.length > 0 && <Act cluster={cluster} offers={moves} rights={rights} />}
          <Button component={Link} href={toGroup(cluster.id, name)} variant="default">
            {t('new.look')}
          </Button>
        </div>
      </div>
    </Panel>
  )
}
