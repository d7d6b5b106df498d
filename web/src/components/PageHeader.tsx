import { Title } from '@mantine/core'
import type { ReactNode } from 'react'
import { Link } from 'wouter'
import type { Cluster } from '../state/snapshot'
import { clusterPath } from '../state/url'
import classes from './PageHeader.module.css'

interface PageHeaderProps {
  /** Above the title, unless the page is the cluster's own. */
  cluster?: Cluster
  title: string
  /** Beside the title: how it is. */
  state?: ReactNode
  /** At the other end: what can be done. */
  actions?: ReactNode
}

/** The head of a page about one thing. */
export function PageHeader({ cluster, title, state, actions }: PageHeaderProps) {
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
          {state}
        </div>
      </div>
      {actions}
    </header>
  )
}
