import { useLocation } from 'wouter'
import { rpc } from '../../api/client'
import { ConfirmButton } from '../../components/ConfirmButton'
import { Panel } from '../../components/Panel'
import type { Draft } from '../../form/draft'
import { Resources } from '../../generated/hasys/v1/api_pb'
import { useI18n } from '../../i18n/format'
import { usePermissions } from '../../state/permissions'
import type { Cluster } from '../../state/snapshot'
import { pickTaskNode, useTasks } from '../../state/tasks'
import { clusterPath } from '../../state/url'

const SYSTEMD_KINDS = ['SystemdUnit', 'PostgreSQL']
const PROGRAM_KINDS = ['Application', 'Database', 'Share', 'Pooler', 'LoadBalancer']

/** Offer the two ways to end a group: return its service to systemd, or stop it for good. */
export function RemoveGroup({ cluster, draft }: { cluster: Cluster; draft: Draft }) {
  const { t } = useI18n()
  const [, navigate] = useLocation()
  const tasks = useTasks(cluster.id)
  const { group: name, original = [] } = draft
  const { edit } = usePermissions(cluster.id, name)
  const { addresses = [], view } = cluster.groups.get(name) ?? {}
  const isGuest = original.some(({ kind, spec }) => kind === 'Group' && spec.module?.name === 'kvm')
  const abandoned = original
    .filter(
      ({ kind, metadata }) =>
        PROGRAM_KINDS.includes(kind) && !(isGuest && metadata.name === `${name}-machine`),
    )
    .map(({ metadata }) => metadata.name)
  const runTask = async (title: string, taskArguments: string[]) => {
    const task = await tasks.run({ node: pickTaskNode(cluster), title, arguments: taskArguments })
    if (task.state === 'Succeeded') navigate(clusterPath(cluster.id))
  }
  const deleteGroup = async () => {
    // Only the command removes the reservation of a shared disk whose group is stopped.
    if (!edit || original.some(({ kind }) => kind === 'SharedDisk'))
      return runTask(t('settings.deleteTask', { name }), ['config', 'delete', 'group', name])
    await rpc(Resources.method.delete, { key: { kind: 'Group', name } }, cluster.id)
    navigate(clusterPath(cluster.id))
  }
  return (
    <div className="stack">
      {(isGuest || original.some(({ kind }) => SYSTEMD_KINDS.includes(kind))) && (
        <Panel title={t('settings.unprotect')}>
          <div className="row wrap apart">
            <p>{t(isGuest ? 'settings.unprotectGuestHint' : 'settings.unprotectHint')}</p>
            <ConfirmButton
              title={t('settings.unprotect')}
              confirmationText={name}
              onConfirm={() => runTask(t('settings.unprotectTask', { name }), ['unprotect', name, '--yes'])}
            >
              <p>{t('settings.unprotectService')}</p>
              {view?.active && <p>{t('settings.unprotectActive', { node: view.active })}</p>}
              {addresses.length > 0 && (
                <p>{t('settings.unprotectAddresses', { addresses: addresses.join(', ') })}</p>
              )}
              <p>{t('settings.unprotectData')}</p>
              {abandoned.length > 0 && (
                <p className="warn">{t('settings.unprotectAbandoned', { names: abandoned.join(', ') })}</p>
              )}
            </ConfirmButton>
          </div>
        </Panel>
      )}
      <Panel title={t('settings.delete')}>
        <div className="row wrap apart">
          <p>{t('settings.deleteSummary')}</p>
          <ConfirmButton title={t('settings.delete')} confirmationText={name} onConfirm={deleteGroup}>
            <p>{t('settings.deleteHint', { name })}</p>
          </ConfirmButton>
        </div>
      </Panel>
    </div>
  )
}
