import { Tabs } from '@mantine/core'
import { type ReactNode, useState } from 'react'
import { ChangeHistory } from '../../form/ChangeHistory'
import type { Draft } from '../../form/draft'
import type { Faults } from '../../form/faults'
import { Review } from '../../form/Review'
import { useI18n } from '../../i18n/format'
import { useUrlParam } from '../../state/url'
import classes from './Settings.module.css'

export interface SettingsTab {
  /** Selects the text `settings.tab_NAME`. */
  name: string
  /** Matches the fields on this tab, written as `KIND PATH`. A tab without fields has nothing to save. */
  fields?: RegExp
  render: (faults: Faults) => ReactNode
}

interface SettingsTabsProps {
  draft: Draft
  /** The node that runs the group, or empty. */
  active: string
  tabs: readonly SettingsTab[]
  /** Shown beside every tab, above the change history. */
  aside?: ReactNode
}

/** Render settings in tabs that share one draft. An error opens the tab that has the field. */
export function SettingsTabs({ draft, active, tabs, aside }: SettingsTabsProps) {
  const { t } = useI18n()
  const [selected, select] = useUrlParam('tab')
  const [faults, setFaults] = useState<Faults>(new Map())
  const current = tabs.find(({ name }) => name === selected) ?? tabs[0]
  const handleFaults = (next: Faults) => {
    setFaults(next)
    const invalid = tabs.find((tab) => hasFault(tab, next))
    if (invalid && current && !hasFault(current, next)) select(invalid.name)
  }
  return (
    <Tabs value={current?.name} onChange={(name) => select(name ?? '')}>
      <Tabs.List mb="md">
        {tabs.map((tab) => (
          <Tabs.Tab key={tab.name} value={tab.name}>
            {t(`settings.tab_${tab.name}`)}
            {hasFault(tab, faults) && <span className="warn small"> ({t('settings.invalid')})</span>}
          </Tabs.Tab>
        ))}
      </Tabs.List>
      <div className={classes.columns}>
        <div className="stack">
          {tabs.map((tab) => (
            <Tabs.Panel key={tab.name} value={tab.name}>
              {tab === current && <div className="stack">{tab.render(faults)}</div>}
            </Tabs.Panel>
          ))}
          {(current?.fields || draft.changes.length > 0) && (
            <Review draft={draft} active={active} onFaults={handleFaults} />
          )}
        </div>
        <div className="stack">
          {aside}
          <ChangeHistory draft={draft} />
        </div>
      </div>
    </Tabs>
  )
}

function hasFault({ fields }: SettingsTab, faults: Faults): boolean {
  return [...faults].some(([key, paths]) =>
    [...paths.keys()].some((path) => fields?.test(`${key.split('/')[0]} ${path}`)),
  )
}
