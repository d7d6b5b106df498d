import { Select, Tabs } from '@mantine/core'
import { Head } from '../components/PageHeader'
import { useWords } from '../i18n/format'
import { usePicture } from '../state/liveStore'
import { useAddress } from '../state/url'
import { Import } from './new/ImportForm'
import { Modules } from './new/ModuleForm'
import { Questions } from './new/Wizard'

/** From an empty cluster to a protected service: by a few questions, by a module, or from the settings of another product. */
export default function New() {
  const { t } = useWords()
  const { clusters } = usePicture()
  const [wanted, choose] = useAddress('cluster')
  const [way, setWay] = useAddress('way')
  const cluster = clusters.get(wanted) ?? [...clusters.values()][0]
  if (!cluster) return <Head title={t('new.title')} />
  return (
    <div className="stack" style={{ maxWidth: 860 }}>
      <Head title={t('new.title')} />
      {clusters.size > 1 && (
        <Select
          label={t('new.cluster')}
          data={[...clusters.values()].map((one) => ({ value: one.id, label: one.name }))}
          value={cluster.id}
          onChange={(id) => id && choose(id)}
          allowDeselect={false}
        />
      )}
      <Tabs value={way || 'questions'} onChange={(next) => setWay(next === 'questions' ? '' : (next ?? ''))}>
        <Tabs.List mb="md">
          <Tabs.Tab value="questions">{t('new.questions')}</Tabs.Tab>
          <Tabs.Tab value="module">{t('new.modules')}</Tabs.Tab>
          <Tabs.Tab value="import">{t('new.import')}</Tabs.Tab>
        </Tabs.List>
        <Tabs.Panel value="questions">
          <Questions key={cluster.id} cluster={cluster} />
        </Tabs.Panel>
        <Tabs.Panel value="module">
          <Modules key={cluster.id} cluster={cluster} />
        </Tabs.Panel>
        <Tabs.Panel value="import">
          <Import key={cluster.id} cluster={cluster} />
        </Tabs.Panel>
      </Tabs>
    </div>
  )
}
