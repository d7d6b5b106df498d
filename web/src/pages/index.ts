// The routes of all pages that require a login, with their menu entries. See web/README.md.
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
  /** Segments that start with a colon are passed to the page as props, as in /clusters/:cluster. */
  path: string
  page: AnyPage
  /** If set, the page appears in the menu with the text `menu.NAME`. */
  menu?: string
  icon?: typeof IconLayoutDashboard
  /** True if only administrators of the manager can open the page. */
  adminOnly?: boolean
}

/** The pages that show the current state are loaded up front, or right after the first render. */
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
    menu: 'users',
    icon: IconUsers,
    adminOnly: true,
  },
]

/** Load the page for a path, so that it is ready when the layout renders. */
export async function loadPage(path: string): Promise<void> {
  const matchesPath = (route: PageRoute) => new RegExp(`^${route.path.replace(/:\w+/g, '[^/]+')}$`).test(path)
  await PAGES.find(matchesPath)
    ?.page.load?.()
    .catch(() => {}) // The error is reported when the page renders.
}
