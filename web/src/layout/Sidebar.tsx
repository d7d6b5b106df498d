import { ScrollArea, TextInput } from '@mantine/core'
import { useMemo, useState } from 'react'
import { Link, useLocation } from 'wouter'
import { Dot } from '../components/Health'
import { useWords } from '../i18n/format'
import { PAGES } from '../pages'
import { clusterCondition, groupsByCluster, worst } from '../state/health'
import { usePicture } from '../state/liveStore'
import { toCluster, toGroup } from '../state/url'
import { useVisitor } from '../state/visitor'
import classes from './Sidebar.module.css'

/** From so many clusters on their list has a filter. */
const MANY = 12

/** The menu, and every cluster with the groups of the one that is open. */
export function Sidebar() {
  const { t } = useWords()
  const { administrator } = useVisitor()
  const [path] = useLocation()
  const [words, setWords] = useState('')
  const picture = usePicture()
  const groups = useMemo(() => groupsByCluster(picture), [picture])
  const clusters = [...picture.clusters.values()]
    .filter((cluster) => cluster.name.toLowerCase().includes(words.toLowerCase()))
    .sort((a, b) => a.name.localeCompare(b.name))
  return (
    <ScrollArea className={classes.all} type="auto">
      <div>
        <ul>
          {PAGES.filter((one) => one.menu && (administrator || !one.administrator)).map(
            ({ path: to, menu, icon: Icon }) => (
              <li key={to}>
                <Link href={to} className={classes.item} aria-current={path === to ? 'page' : undefined}>
                  {Icon && <Icon size={18} aria-hidden />}
                  {t(`menu.${menu}`)}
                </Link>
              </li>
            ),
          )}
        </ul>
        <h2 className={classes.heading}>{t('frame.clusters')}</h2>
        {picture.clusters.size > MANY && (
          <TextInput
            size="xs"
            mx={8}
            mb={6}
            placeholder={t('frame.filter')}
            aria-label={t('frame.filter')}
            value={words}
            onChange={(event) => setWords(event.currentTarget.value)}
          />
        )}
        <ul>
          {clusters.map((cluster) => {
            const own = groups.get(cluster.id) ?? []
            const to = toCluster(cluster.id)
            const open = path === to || path.startsWith(`${to}/`) || picture.clusters.size === 1
            return (
              <li key={cluster.id}>
                <Link href={to} className={classes.item} aria-current={path === to ? 'page' : undefined}>
                  <Dot condition={worst([clusterCondition(cluster), ...own.map((row) => row.condition)])} />
                  <span className="one-line">{cluster.name}</span>
                  <span className={classes.count}>{own.length || ''}</span>
                </Link>
                {open && (
                  <ul className={classes.groups}>
                    {own.map((row) => {
                      const there = toGroup(cluster.id, row.name)
                      return (
                        <li key={row.key}>
                          <Link
                            href={there}
                            className={classes.item}
                            aria-current={path === there ? 'page' : undefined}
                          >
                            <Dot condition={row.condition} />
                            <span className="one-line">{row.name}</span>
                          </Link>
                        </li>
                      )
                    })}
                  </ul>
                )}
              </li>
            )
          })}
        </ul>
      </div>
    </ScrollArea>
  )
}
