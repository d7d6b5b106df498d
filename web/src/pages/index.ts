// The routes of all pages that require a login, with their menu entries. See web/README.md.
import IconArchive from '@tabler/icons-react/icons/IconArchive'
import IconArrowsExchange from '@tabler/icons-react/icons/IconArrowsExchange'
import IconBell from '@tabler/icons-react/icons/IconBell'
import IconCalendarStats from '@tabler/icons-react/icons/IconCalendarStats'
import IconCirclePlus from '@tabler/icons-react/icons/IconCirclePlus'
import IconHistory from '@tabler/icons-react/icons/IconHistory'
import IconLayoutDashboard from '@tabler/icons-react/icons/IconLayoutDashboard'
import IconLayoutGrid from '@tabler/icons-react/icons/IconLayoutGrid'
import IconListCheck from '@tabler/icons-react/icons/IconListCheck'
import IconServer2 from '@tabler/icons-react/icons/IconServer2'
import IconTable from '@tabler/icons-react/icons/IconTable'
import IconTopologyStar3 from '@tabler/icons-react/icons/IconTopologyStar3'
import IconUsers from '@tabler/icons-react/icons/IconUsers'
import type { HelpTopic } from '../state/help'
import { type AnyPage, lazyPage, prefetchedPage } from './lazyPage'
import OverviewPage from './Overview'

export interface PageRoute {
  /** Segments that start with a colon are passed to the page as props, as in /clusters/:cluster. */
  path: string
  page: AnyPage
  /** The topic that the help button opens. */
  help: HelpTopic
  /** If set, the page appears in the menu with the text `menu.NAME`. */
  menu?: string
  /** If set, the page is a view of the overview, with the text `menu.NAME`. */
  view?: string
  icon?: typeof IconLayoutDashboard
  /** True if only administrators of the manager can open the page. */
  adminOnly?: boolean
}

/** The pages that show the current state are loaded up front, or right after the first render. */
export const PAGES: PageRoute[] = [
  {
    path: '/',
    help: 'status',
    page: OverviewPage,
    menu: 'overview',
    view: 'groups',
    icon: IconLayoutDashboard,
  },
  {
    path: '/nodes',
    help: 'status',
    page: prefetchedPage(() => import('./Nodes')),
    view: 'nodes',
    icon: IconServer2,
  },
  {
    path: '/clusters',
    help: 'clusters',
    page: prefetchedPage(() => import('./Clusters')),
    view: 'clusters',
    icon: IconTopologyStar3,
  },
  {
    path: '/monitoring',
    help: 'monitoring',
    page: lazyPage(() => import('./Monitoring')),
    view: 'monitoring',
    icon: IconTable,
  },
  {
    path: '/side',
    help: 'sideBySide',
    page: lazyPage(() => import('./Wallboard')),
    view: 'side',
    icon: IconLayoutGrid,
  },
  {
    path: '/events',
    help: 'history',
    page: lazyPage(() => import('./Events')),
    menu: 'events',
    icon: IconHistory,
  },
  {
    path: '/moves',
    help: 'history',
    page: lazyPage(() => import('./Moves')),
    menu: 'moves',
    icon: IconArrowsExchange,
  },
  {
    path: '/availability',
    help: 'history',
    page: lazyPage(() => import('./Availability')),
    menu: 'availability',
    icon: IconCalendarStats,
  },
  { path: '/clusters/:cluster', help: 'status', page: prefetchedPage(() => import('./Cluster')) },
  { path: '/clusters/:cluster/groups/:group', help: 'group', page: prefetchedPage(() => import('./Group')) },
  { path: '/clusters/:cluster/nodes/:node', help: 'status', page: prefetchedPage(() => import('./Node')) },
  {
    path: '/clusters/:cluster/settings',
    help: 'configuration',
    page: lazyPage(() => import('./ClusterSettings')),
  },
  { path: '/clusters/:cluster/recovery', help: 'recovery', page: lazyPage(() => import('./Recovery')) },
  { path: '/clusters/:cluster/add-node', help: 'addNode', page: lazyPage(() => import('./servers/AddNode')) },
  {
    path: '/clusters/:cluster/nodes/:node/replace',
    help: 'replaceNode',
    page: lazyPage(() => import('./servers/ReplaceNode')),
  },
  {
    path: '/clusters/:cluster/nodes/:node/join',
    help: 'addNode',
    page: lazyPage(() => import('./servers/JoinProgress')),
  },
  { path: '/clusters/:cluster/patch', help: 'patch', page: lazyPage(() => import('./servers/Patch')) },
  { path: '/clusters/:cluster/policy', help: 'policy', page: lazyPage(() => import('./servers/Policy')) },
  { path: '/clusters/:cluster/backup', help: 'backup', page: lazyPage(() => import('./servers/Backup')) },
  { path: '/account', help: 'accounts', page: lazyPage(() => import('./Account')) },
  {
    path: '/clusters/:cluster/groups/:group/flow',
    help: 'configuration',
    page: lazyPage(() => import('./FlowEditor')),
  },
  {
    path: '/clusters/:cluster/groups/:group/settings',
    help: 'configuration',
    page: lazyPage(() => import('./GroupSettings')),
  },
  {
    path: '/new',
    help: 'newService',
    page: lazyPage(() => import('./NewService')),
    menu: 'new',
    icon: IconCirclePlus,
  },
  {
    path: '/backups',
    help: 'dataBackups',
    page: lazyPage(() => import('./Backups')),
    menu: 'backups',
    icon: IconArchive,
  },
  {
    path: '/clusters/:cluster/groups/:group/backups',
    help: 'dataBackups',
    page: lazyPage(() => import('./backups/GroupBackups')),
  },
  {
    path: '/clusters/:cluster/restore',
    help: 'dataRestore',
    page: lazyPage(() => import('./backups/RepositoryRestore')),
  },
  {
    path: '/tasks',
    help: 'tasks',
    page: lazyPage(() => import('./Tasks')),
    menu: 'tasks',
    icon: IconListCheck,
  },
  {
    path: '/notifications',
    help: 'notifications',
    page: lazyPage(() => import('./Notifications')),
    menu: 'notifications',
    icon: IconBell,
  },
  {
    path: '/people',
    help: 'users',
    page: lazyPage(() => import('./Users')),
    menu: 'users',
    icon: IconUsers,
    adminOnly: true,
  },
]

/** Return the route that matches a path. */
export function findPage(path: string): PageRoute | undefined {
  const matchesPath = (route: PageRoute) => new RegExp(`^${route.path.replace(/:\w+/g, '[^/]+')}$`).test(path)
  return PAGES.find(matchesPath)
}

/** Load the page for a path, so that it is ready when the layout renders. */
export async function loadPage(path: string): Promise<void> {
  await findPage(path)
    ?.page.load?.()
    .catch(() => {}) // The error is reported when the page renders.
}
