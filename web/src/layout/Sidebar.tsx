import { ScrollArea, TextInput } from '@mantine/core'
import IconBook from '@tabler/icons-react/icons/IconBook'
import { useMemo, useState } from 'react'
import { Link, useLocation } from 'wouter'
import { HealthDot } from '../components/Health'
import { useI18n } from '../i18n/format'
import { findPage, PAGES } from '../pages'
import { getClusterCondition, getGroupRowsByCluster, getWorstCondition } from '../state/health'
import { helpUrl } from '../state/help'
import { useSnapshot } from '../state/liveStore'
import { clusterPath, groupPath } from '../state/url'
import { useVisitor } from '../state/visitor'
import classes from './Sidebar.module.css'

/** With more clusters than this, the list has a filter. */
const FILTER_THRESHOLD = 12

/** Render the menu and the list of clusters, with the groups of the open cluster. */
export function Sidebar() {
  const { t, language } = useI18n()
  const { administrator } = useVisitor()
  const [path] = useLocation()
  const menuPath = findPage(path)?.view ? '/' : path
  const [filter, setFilter] = useState('')
  const snapshot = useSnapshot()
  const groups = useMemo(() => getGroupRowsByCluster(snapshot), [snapshot])
  const clusters = [...snapshot.clusters.values()]
    .filter((cluster) => cluster.name.toLowerCase().includes(filter.toLowerCase()))
    .sort((a, b) => a.name.localeCompare(b.name))
  return (
    <ScrollArea className={classes.all} type="auto">
      <div>
        <ul>
          {PAGES.filter((route) => route.menu && (administrator || !route.adminOnly)).map(
            ({ path: href, menu, icon: Icon }) => (
              <li key={href}>
                <Link
                  href={href}
                  className={classes.item}
                  aria-current={menuPath === href ? 'page' : undefined}
                >
                  {Icon && <Icon size={18} aria-hidden />}
                  {t(`menu.${menu}`)}
                </Link>
              </li>
            ),
          )}
          <li>
            <a href={helpUrl('manual', language)} target="_blank" rel="noreferrer" className={classes.item}>
              <IconBook size={18} aria-hidden />
              {t('layout.help')}
            </a>
          </li>
        </ul>
        <h2 className={classes.heading}>{t('layout.clusters')}</h2>
        {snapshot.clusters.size > FILTER_THRESHOLD && (
          <TextInput
            size="xs"
            mx={8}
            mb={6}
            placeholder={t('layout.filter')}
            aria-label={t('layout.filter')}
            value={filter}
            onChange={(event) => setFilter(event.currentTarget.value)}
          />
        )}
        <ul>
          {clusters.map((cluster) => {
            const clusterGroups = groups.get(cluster.id) ?? []
            const href = clusterPath(cluster.id)
            const open = path === href || path.startsWith(`${href}/`) || snapshot.clusters.size === 1
            return (
              <li key={cluster.id}>
                <Link href={href} className={classes.item} aria-current={path === href ? 'page' : undefined}>
                  <HealthDot
                    condition={getWorstCondition([
                      getClusterCondition(cluster),
                      ...clusterGroups.map((row) => row.condition),
                    ])}
                  />
                  <span className="one-line">{cluster.name}</span>
                  <span className={classes.count}>{clusterGroups.length || ''}</span>
                </Link>
                {open && (
                  <ul className={classes.groups}>
                    {clusterGroups.map((row) => {
                      const groupHref = groupPath(cluster.id, row.name)
                      return (
                        <li key={row.key}>
                          <Link
                            href={groupHref}
                            className={classes.item}
                            aria-current={path === groupHref ? 'page' : undefined}
                          >
                            <HealthDot condition={row.condition} />
                            <span className="one-line">{row.displayName}</span>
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
