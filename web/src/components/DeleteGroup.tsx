import { useLocation } from 'wouter'
import { ask } from '../api/client'
import { Resources } from '../generated/hasys/v1/api_pb'
import { useWords } from '../i18n/format'
import { toCluster } from '../state/url'
import { Sure } from './ConfirmButton'
import { Typed } from './ShellCommand'

/** `allowed`: does the cluster let this person do it? Else he gets the command for somebody who may. */
export function DeleteGroup({ cluster, name, allowed }: { cluster: string; name: string; allowed: boolean }) {
  const { t } = useWords()
  const [, go] = useLocation()
  if (!allowed)
    return (
      <div className="small">
        <p className="quiet">{t('settings.deleteTyped')}</p>
        <Typed text={`hasys delete group ${name}`} />
      </div>
    )
  const act = async () => {
    await ask(Resources.method.delete, { key: { kind: 'Group', name } }, cluster)
    go(toCluster(cluster))
  }
  return (
    <div>
      <Sure title={t('settings.delete')} typed={name} act={act}>
        <p>{t('settings.deleteWhy', { name })}</p>
      </Sure>
    </div>
  )
}
