import { Title } from '@mantine/core'
import type { ReactNode } from 'react'
import { Link } from 'wouter'
import type { Cluster } from '../state/snapshot'
import { clusterPath } from '../state/url'
import classes from './PageHeader.module.css'

interface PageHeaderProps {
  /** Linked above the title. Omit it on the cluster's own page. */
  cluster?: Cluster
  title: string
  /** The name that commands and events use. It is shown if it differs from the title. */
  technicalName?: string
  /** The status, shown next to the title. */
  state?: ReactNode
  /** The available actions, shown at the opposite end. */
  actions?: ReactNode
}

/** Render the header of a page about a single object. */
export function PageHeader({ cluster, title, technicalName = title, state, actions }: PageHeaderProps) {
  return (
    <header className={classes.head}>
      <div>
        {cluster && (
          <Link href={clusterPath(cluster.id)} className="link small">
            {cluster.name}
          </Link>
        )}
        <div className="row wrap">
          <Title order={1} size="h2">
            {title}
          </Title>
          {technicalName !== title && <span className="quiet">{technicalName}</span>}
          {state}
        </div>
      </div>
      {actions}
    </header>
  )
}
