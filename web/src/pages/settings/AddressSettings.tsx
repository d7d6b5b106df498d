import { TextInput } from '@mantine/core'
import { useState } from 'react'
import { Panel } from '../../components/Panel'
import { TaskButton } from '../../components/recovery/TaskButton'
import type { Draft } from '../../form/draft'
import type { Manifest } from '../../form/manifests'
import { useI18n } from '../../i18n/format'
import type { Cluster } from '../../state/snapshot'
import { pickTaskNode } from '../../state/tasks'

/** `REPLACED_LABEL` in hasys/workflows/group_settings/address_edits.py. */
const REPLACED_LABEL = 'hasys.replaced-by'

interface AddressProps {
  cluster: Cluster
  draft: Draft
}

/** List the virtual IPs of a group, each with a button that changes it while the service runs. */
export function AddressSettings({ cluster, draft }: AddressProps) {
  const { t } = useI18n()
  const addresses = (draft.original ?? []).filter((item) => item.kind === 'VirtualIP')
  if (!addresses.length) return null
  return (
    <Panel title={t('address.title')}>
      <div className="stack">
        {addresses.map((address) => (
          <AddressRow key={address.metadata.name} {...{ cluster, draft, address }} />
        ))}
        {draft.changes.length > 0 && <p className="quiet small">{t('address.unsaved')}</p>}
      </div>
    </Panel>
  )
}

function AddressRow({ cluster, draft, address }: AddressProps & { address: Manifest }) {
  const { t } = useI18n()
  const [value, setValue] = useState('')
  const successor = address.metadata.labels?.[REPLACED_LABEL]
  const target = `VirtualIP/${successor ?? address.metadata.name}`
  const command = ['config', 'set', target, `--group=${draft.group}`, `address=${value.trim()}`]
  return (
    <div className="row wrap">
      <b>{address.spec.address}</b>
      <span className={successor ? 'warn small' : 'quiet small'}>
        {successor ? t('address.unfinished') : address.metadata.name}
      </span>
      <TaskButton
        cluster={cluster.id}
        node={pickTaskNode(cluster)}
        label={t('address.change')}
        title={t('address.task', { name: draft.group })}
        command={[...command, '--yes']}
        check={{ label: t('address.check'), command: [...command, '--dry-run'] }}
        incomplete={!value.trim()}
        button={{ disabled: draft.changes.length > 0 }}
        onEnded={() => draft.reset()}
      >
        <p>{t('address.description')}</p>
        <TextInput
          label={t('address.new')}
          description={t('address.newHint', { address: address.spec.address })}
          value={value}
          autoComplete="off"
          data-autofocus
          onChange={(event) => setValue(event.currentTarget.value)}
        />
      </TaskButton>
    </div>
  )
}
