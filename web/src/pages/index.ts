// Every page behind the door: its address, and its place in the menu. See web/README.md.
import IconArrowsExchange from '@tabler/icons-react/icons/IconArrowsExchange'
import IconBell from '@tabler/icons-react/icons/IconBell'
import IconCalendarStats from '@tabler/icons-react/icons/IconCalendarStats'
import IconCirclePlus from '@tabler/icons-react/icons/IconCirclePlus'
import IconHistory from '@tabler/icons-react/icons/IconHistory'
import IconLayoutDashboard from '@tabler/icons-react/icons/IconLayoutDashboard'
import IconLayoutGrid from '@tabler/icons-react/icons/IconLayoutGrid'
import IconServer2 from '@tabler/icons-react/icons/IconServer2'
import IconTopologyStar3 from '@tabler/icons-react/icons/IconTopologyStar3'
import IconUsers from '@tabler/icons-react/icons/IconUsers'
import { type AnyPage, lazyPage, prefetchedPage } from './lazyPage'
import OverviewPage from './Overview'

export interface PageRoute {
  /** Parts with a colon are given to the page as properties: /clusters/:cluster */
  path: string
  page: AnyPage
  /** Stands in the menu with the text `menu.NAME`. */
  menu?: string
  icon?: typeof IconLayoutDashboard
  /** For administrators of the manager alone. */
  adminOnly?: boolean
}

/** Those that tell how things are now come at once, or as soon as the first picture is drawn. */
export const PAGES: PageRoute[] = [
  { path: '/', page: OverviewPage, menu: 'overview', icon: IconLayoutDashboard },
  {
    path: '/clusters',
    page: prefetchedPage(() => import('./Clusters')),
    menu: 'clusters',
    icon: IconTopologyStar3,
  },
  { path: '/nodes', page: prefetchedPage(() => import('./Nodes')), menu: 'nodes', icon: IconServer2 },
  { path: '/side', page: lazyPage(() => import('./Wallboard')), menu: 'side', icon: IconLayoutGrid },
  { path: '/events', page: lazyPage(() => import('./Events')), menu: 'events', icon: IconHistory },
  { path: '/moves', page: lazyPage(() => import('./Moves')), menu: 'moves', icon: IconArrowsExchange },
  {
    path: '/availability',
    page: lazyPage(() => import('./Availability')),
    menu: 'availability',
    icon: IconCalendarStats,
  },
  { path: '/clusters/:cluster', page: prefetchedPage(() => import('./Cluster')) },
  { path: '/clusters/:cluster/groups/:group', page: prefetchedPage(() => import('./Group')) },
  { path: '/clusters/:cluster/nodes/:node', page: prefetchedPage(() => import('./Node')) },
  { path: '/clusters/:cluster/settings', page: lazyPage(() => import('./ClusterSettings')) },
  { path: '/account', page: lazyPage(() => import('./Account')) },
  { path: '/clusters/:cluster/groups/:group/flow', page: lazyPage(() => import('./FlowEditor')) },
  { path: '/clusters/:cluster/groups/:group/settings', page: lazyPage(() => import('./GroupSettings')) },
  { path: '/new', page: lazyPage(() => import('./NewService')), menu: 'new', icon: IconCirclePlus },
  {
    path: '/notifications',
    page: lazyPage(() => import('./Notifications')),
    menu: 'notifications',
    icon: IconBell,
  },
  {
    path: '/people',
    page: lazyPage(() => import('./Users')),
    menu: 'people',
    icon: IconUsers,
    adminOnly: true,
  },
]

/** Loads the page of an address, so that it is there when the frame is drawn. */
export async function loadPage(path: string): Promise<void> {
  const matchesPath = (route: PageRoute) => new RegExp(`^${route.path.replace(/:\w+/g, '[^/]+')}$`).test(path)
  await PAGES.find(matchesPath)
    ?.page.load?.()
    .catch(() => {}) // whoever sees the page is told why
}
