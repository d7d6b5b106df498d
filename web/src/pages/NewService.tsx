import { Select, Tabs } from '@mantine/core'
import { PageHeader } from '../components/PageHeader'
import { useI18n } from '../i18n/format'
import { useSnapshot } from '../state/liveStore'
import { useUrlParam } from '../state/url'
import { ImportForm } from './new/ImportForm'
import { ModuleForm } from './new/ModuleForm'
import { ProtectForm } from './new/ProtectForm'
import { Wizard } from './new/Wizard'

/**
 * Protect a running service, or create one from a module, with the wizard, or from the configuration of another product.
 */
export default function NewService() {
  const { t } = useI18n()
  const { clusters } = useSnapshot()
  const [clusterId, setClusterId] = useUrlParam('cluster')
  const [tab, setTab] = useUrlParam('way')
  const cluster = clusters.get(clusterId) ?? [...clusters.values()][0]
  if (!cluster) return <PageHeader title={t('new.title')} />
  return (
    <div className="stack" style={{ maxWidth: 860 }}>
      <PageHeader title={t('new.title')} />
      {clusters.size > 1 && (
        <Select
          label={t('new.cluster')}
          data={[...clusters.values()].map((option) => ({ value: option.id, label: option.name }))}
          value={cluster.id}
          onChange={(id) => id && setClusterId(id)}
          allowDeselect={false}
        />
      )}
      <Tabs
        keepMounted={false}
        value={tab || 'running'}
        onChange={(next) => setTab(next === 'running' ? '' : (next ?? ''))}
      >
        <Tabs.List mb="md">
          <Tabs.Tab value="running">{t('protect.tab')}</Tabs.Tab>
          <Tabs.Tab value="module">{t('new.modules')}</Tabs.Tab>
          <Tabs.Tab value="questions">{t('new.questions')}</Tabs.Tab>
          <Tabs.Tab value="farm">{t('farm.tab')}</Tabs.Tab>
          <Tabs.Tab value="import">{t('new.import')}</Tabs.Tab>
        </Tabs.List>
        <Tabs.Panel value="running">
          <ProtectForm key={cluster.id} cluster={cluster} />
        </Tabs.Panel>
        <Tabs.Panel value="questions">
          <Wizard key={cluster.id} cluster={cluster} />
        </Tabs.Panel>
        <Tabs.Panel value="farm">
          <Wizard key={cluster.id} cluster={cluster} isFarm />
        </Tabs.Panel>
        <Tabs.Panel value="module">
          <ModuleForm key={cluster.id} cluster={cluster} />
        </Tabs.Panel>
        <Tabs.Panel value="import">
          <ImportForm key={cluster.id} cluster={cluster} />
        </Tabs.Panel>
      </Tabs>
    </div>
  )
}
