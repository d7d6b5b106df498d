import { useLocation } from 'wouter'
import { rpc } from '../api/client'
import { Resources } from '../generated/hasys/v1/api_pb'
import { useI18n } from '../i18n/format'
import { clusterPath } from '../state/url'
import { ConfirmButton } from './ConfirmButton'
import { ShellCommand } from './ShellCommand'

/** Render the button that deletes a group. If `allowed` is false, show the equivalent command instead. */
export function DeleteGroup({ cluster, name, allowed }: { cluster: string; name: string; allowed: boolean }) {
  const { t } = useI18n()
  const [, navigate] = useLocation()
  if (!allowed)
    return (
      <div className="small">
        <p className="quiet">{t('settings.deleteDenied')}</p>
        <ShellCommand text={`hasys delete group ${name}`} />
      </div>
    )
  const deleteGroup = async () => {
    await rpc(Resources.method.delete, { key: { kind: 'Group', name } }, cluster)
    navigate(clusterPath(cluster))
  }
  return (
    <div>
      <ConfirmButton title={t('settings.delete')} confirmationText={name} onConfirm={deleteGroup}>
        <p>{t('settings.deleteHint', { name })}</p>
      </ConfirmButton>
    </div>
  )
}
