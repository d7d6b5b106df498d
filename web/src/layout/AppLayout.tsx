import { ActionIcon, AppShell, Burger, Center, Loader, Menu } from '@mantine/core'
import { useDisclosure } from '@mantine/hooks'
import IconLogout from '@tabler/icons-react/icons/IconLogout'
import IconSettings from '@tabler/icons-react/icons/IconSettings'
import IconUserCircle from '@tabler/icons-react/icons/IconUserCircle'
import { lazy, Suspense, useEffect } from 'react'
import { Link, Route, Switch, useLocation } from 'wouter'
import { rpc } from '../api/client'
import { Deferred, runWhenIdle } from '../components/Deferred'
import { Logo } from '../components/Logo'
import { NotFound } from '../components/NotFound'
import { Door } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'
import { findPage, PAGES } from '../pages'
import { prefetchPages } from '../pages/lazyPage'
import { useIsStale } from '../state/liveStore'
import { useUrlParam } from '../state/url'
import { useUpdateVisitor, useVisitor } from '../state/visitor'
import { SoundMenuItem, SoundToggle } from './AlarmSound'
import classes from './AppLayout.module.css'
import { Banners, LiveIndicator } from './Banners'
import { DemoControls } from './DemoControls'
import { ErrorBoundary } from './ErrorBoundary'
import { HelpButton, HelpMenuItem } from './HelpButton'
import { OverviewHeader } from './OverviewHeader'
import { LanguageToggle, ThemeToggle } from './Preferences'
import { SearchButton } from './SearchButton'
import { Sidebar } from './Sidebar'
import { TaskDialogHost } from './TaskDialogHost'

const Search = lazy(() => import('./Search'))

/**
 * Render the layout around every page. `managerUpgraded` is true if the manager's version differs from the
 * one that served this page.
 */
export function AppLayout({ managerUpgraded }: { managerUpgraded: boolean }) {
  const { t } = useI18n()
  const [open, { toggle, close }] = useDisclosure()
  const [path] = useLocation()
  const stale = useIsStale()
  const [wall] = useUrlParam('wall') // Wall mode is for an unattended display.
  useEffect(() => runWhenIdle(prefetchPages), [])
  // biome-ignore lint/correctness/useExhaustiveDependencies: navigating must close the menu and reveal the page
  useEffect(() => {
    close()
    window.scrollTo(0, 0)
  }, [path])
  if (wall)
    return (
      <main id="content" data-stale={stale || undefined}>
        <Banners managerUpgraded={managerUpgraded} />
        <ErrorBoundary path={path}>
          <Suspense fallback={<PageLoader />}>
            <PageRoutes />
          </Suspense>
        </ErrorBoundary>
      </main>
    )
  return (
    <AppShell
      header={{ height: 52 }}
      navbar={{ width: 236, breakpoint: 'sm', collapsed: { mobile: !open } }}
      padding="md"
      transitionDuration={0}
    >
      <a href="#content" className={classes.skip}>
        {t('layout.skip')}
      </a>
      <Deferred>
        <Search />
      </Deferred>
      <AppShell.Header className={classes.header}>
        <Burger opened={open} onClick={toggle} hiddenFrom="sm" size="sm" aria-label={t('layout.menu')} />
        <Link href="/" className={classes.brand}>
          <Logo size={26} />
          <span>hasys</span>
        </Link>
        <SearchButton />
        <div className={classes.right}>
          <LiveIndicator />
          <LanguageToggle />
          <ThemeToggle />
          <SoundToggle />
          <HelpButton />
          <UserMenu />
        </div>
      </AppShell.Header>
      <AppShell.Navbar className={classes.navbar} aria-label={t('layout.menu')}>
        <Sidebar />
      </AppShell.Navbar>
      <AppShell.Main id="content" className={classes.main}>
        <DemoControls />
        <Banners managerUpgraded={managerUpgraded} />
        <div className={stale ? 'stale' : undefined}>
          <ErrorBoundary path={path}>
            {findPage(path)?.view && <OverviewHeader />}
            <Suspense fallback={<PageLoader />}>
              <PageRoutes />
            </Suspense>
          </ErrorBoundary>
        </div>
      </AppShell.Main>
      <TaskDialogHost />
    </AppShell>
  )
}

function PageRoutes() {
  const { administrator } = useVisitor()
  return (
    <Switch>
      {PAGES.filter((route) => administrator || !route.adminOnly).map(({ path, page: Page }) => (
        <Route key={path} path={path}>
          {(params) => (
            <Page {...Object.fromEntries(Object.entries(params).filter(([key]) => !/^\d/.test(key)))} />
          )}
        </Route>
      ))}
      <Route>
        <NotFound />
      </Route>
    </Switch>
  )
}

function PageLoader() {
  const { t } = useI18n()
  return (
    <Center h={200}>
      <Loader role="img" aria-label={t('layout.loading')} />
    </Center>
  )
}

function UserMenu() {
  const { t } = useI18n()
  const visitor = useVisitor()
  const updateVisitor = useUpdateVisitor()
  return (
    <Menu position="bottom-end" width={220}>
      <Menu.Target>
        <ActionIcon
          variant="subtle"
          color="gray"
          size={34}
          aria-label={t('layout.user', { name: visitor.name })}
        >
          <IconUserCircle size={20} />
        </ActionIcon>
      </Menu.Target>
      <Menu.Dropdown>
        <Menu.Label>{visitor.name}</Menu.Label>
        <Menu.Item component={Link} href="/account" leftSection={<IconSettings size={16} />}>
          {t('layout.account')}
        </Menu.Item>
        <SoundMenuItem />
        <HelpMenuItem />
        <Menu.Item
          leftSection={<IconLogout size={16} />}
          onClick={() => rpc(Door.method.logout, {}).then(updateVisitor, () => location.reload())}
        >
          {t('layout.logout')}
        </Menu.Item>
      </Menu.Dropdown>
    </Menu>
  )
}
