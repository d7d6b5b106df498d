// Every page behind the door: its address, and its place in the menu. See web/README.md.
import type { IconLayoutDashboard } from '@tabler/icons-react'
import Moves from '@tabler/icons-react/icons/IconArrowsExchange'
import Bell from '@tabler/icons-react/icons/IconBell'
import Calendar from '@tabler/icons-react/icons/IconCalendarStats'
import Plus from '@tabler/icons-react/icons/IconCirclePlus'
import History from '@tabler/icons-react/icons/IconHistory'
import Dashboard from '@tabler/icons-react/icons/IconLayoutDashboard'
import Tiles from '@tabler/icons-react/icons/IconLayoutGrid'
import Server from '@tabler/icons-react/icons/IconServer2'
import Topology from '@tabler/icons-react/icons/IconTopologyStar3'
import Users from '@tabler/icons-react/icons/IconUsers'
import { type AnyPage, late, soon } from './lazyPage'
import OverviewPage from './Overview'

export interface Page {
  /** Parts with a colon are given to the page as properties: /clusters/:cluster */
  path: string
  page: AnyPage
  /** Stands in the menu with the text `menu.NAME`. */
  menu?: string
  icon?: typeof IconLayoutDashboard
  /** For administrators of the manager alone. */
  administrator?: boolean
}

/** Those that tell how things are now come at once, or as soon as the first picture is drawn. */
export const PAGES: Page[] = [
  { path: '/', page: OverviewPage, menu: 'overview', icon: Dashboard },
  { path: '/clusters', page: soon(() => import('./Clusters')), menu: 'clusters', icon: Topology },
  { path: '/nodes', page: soon(() => import('./Nodes')), menu: 'nodes', icon: Server },
  { path: '/side', page: late(() => import('./Wallboard')), menu: 'side', icon: Tiles },
  { path: '/events', page: late(() => import('./Events')), menu: 'events', icon: History },
  { path: '/moves', page: late(() => import('./Moves')), menu: 'moves', icon: Moves },
  { path: '/availability', page: late(() => import('./Availability')), menu: 'availability', icon: Calendar },
  { path: '/clusters/:cluster', page: soon(() => import('./Cluster')) },
  { path: '/clusters/:cluster/groups/:group', page: soon(() => import('./Group')) },
  { path: '/clusters/:cluster/nodes/:node', page: soon(() => import('./Node')) },
  { path: '/clusters/:cluster/settings', page: late(() => import('./ClusterSettings')) },
  { path: '/account', page: late(() => import('./Account')) },
  { path: '/clusters/:cluster/groups/:group/flow', page: late(() => import('./FlowEditor')) },
  { path: '/clusters/:cluster/groups/:group/settings', page: late(() => import('./GroupSettings')) },
  { path: '/new', page: late(() => import('./NewService')), menu: 'new', icon: Plus },
  { path: '/notifications', page: late(() => import('./Notifications')), menu: 'notifications', icon: Bell },
  { path: '/people', page: late(() => import('./Users')), menu: 'people', icon: Users, administrator: true },
]

/** Loads the page of an address, so that it is there when the frame is drawn. */
export async function loadPage(path: string): Promise<void> {
  const fits = (one: Page) => new RegExp(`^${one.path.replace(/:\w+/g, '[^/]+')}$`).test(path)
  await PAGES.find(fits)
    ?.page.load?.()
    .catch(() => {}) // whoever sees the page is told why
}
