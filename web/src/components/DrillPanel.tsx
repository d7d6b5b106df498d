import { Button } from '@mantine/core'
import { useState } from 'react'
import type { GroupView } from '../generated/hasys/v1/api_pb'
import { useWords } from '../i18n/format'
import { groupOffers } from '../state/actions'
import type { Rights } from '../state/permissions'
import type { Cluster } from '../state/snapshot'
import { Doing } from './ActionMenu'
import { DrillSteps } from './DrillSteps'
import { Panel } from './Panel'

/** Would the group come up elsewhere? What the last drill said, and a button for the next. */
export function Drill({ cluster, view, rights }: { cluster: Cluster; view: GroupView; rights: Rights }) {
  const { t, said, time, duration } = useWords()
  const [open, setOpen] = useState(false)
  const offer = groupOffers(view).find((one) => one.name === 'drill')
  const { drill } = view
  if (!offer && !drill) return null
  const age = drill?.dataAge && Number(drill.dataAge.seconds) > 0 ? duration(drill.dataAge) : ''
  return (
    <Panel
      title={t('drill.title')}
      aside={
        offer &&
        rights.operate && (
          <Button size="compact-sm" variant="default" onClick={() => setOpen(true)}>
            {t('drill.now')}
          </Button>
        )
      }
    >
      {drill ? (
        <p className={drill.trouble ? 'warn' : undefined}>
          {drill.trouble
            ? t('drill.failed', { node: drill.node, when: time(drill.began), why: said(drill.trouble) })
            : t('drill.last', { node: drill.node, when: time(drill.began), took: duration(drill.took) })}
          {!drill.trouble && age && ` ${t('drill.age', { age })}`}
        </p>
      ) : (
        <p>{t('drill.never')}</p>
      )}
      {view.drillOverdue && <p className="warn">{t('drill.old')}</p>}
      {drill && <DrillSteps report={drill} />}
      {open && offer && (
        <Doing cluster={cluster} offer={offer} allowed={rights.operate} close={() => setOpen(false)} />
      )}
    </Panel>
  )
}
