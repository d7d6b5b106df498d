import { useI18n } from '../i18n/format'
import { toCeilingOption } from '../state/access'
import type { Cluster } from '../state/snapshot'
import { useVisitor } from '../state/visitor'
import { ShellCommand } from './ShellCommand'

/** Explain why the user sees nothing of a cluster, and how to get a role in it. */
export default function NoAccess({ cluster }: { cluster: Cluster }) {
  const { t } = useI18n()
  const { name, administrator } = useVisitor()
  // The roles arrive together with the ceiling, a moment after the cluster was added.
  if (cluster.manager && !cluster.ceiling) return <p>{t('layout.loading')}</p>
  const command = cluster.manager
    ? `hasys manager ceiling ${cluster.manager} ${toCeilingOption(cluster.ceiling ?? '')} --grant`
    : 'hasys manager invite --grant'
  return (
    <div style={{ maxWidth: 640, width: '100%', textAlign: 'left', whiteSpace: 'normal' }}>
      <p className="name">{t('roles.none', { name, cluster: cluster.name })}</p>
      <p>{t(administrator ? 'roles.noneAdministrator' : 'roles.noneUser')}</p>
      {administrator && <ShellCommand text={command} />}
    </div>
  )
}
