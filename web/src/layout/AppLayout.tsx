import { ActionIcon, AppShell, Burger, Center, Loader, Menu } from '@mantine/core'
import { useDisclosure } from '@mantine/hooks'
import Logout from '@tabler/icons-react/icons/IconLogout'
import Gear from '@tabler/icons-react/icons/IconSettings'
import Person from '@tabler/icons-react/icons/IconUserCircle'
import { lazy, Suspense, useEffect } from 'react'
import { Link, Route, Switch, useLocation } from 'wouter'
import { ask } from '../api/client'
import { Later, whenIdle } from '../components/Deferred'
import { Mark } from '../components/Logo'
import { Missing } from '../components/NotFound'
import { Door } from '../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../i18n/format'
import { PAGES } from '../pages'
import { loadSoon } from '../pages/lazyPage'
import { useStale } from '../state/liveStore'
import { useAddress } from '../state/url'
import { useBecome, useVisitor } from '../state/visitor'
import classes from './AppLayout.module.css'
import { Banners, Freshness } from './Banners'
import { Stage } from './DemoControls'
import { Guard } from './ErrorBoundary'
import { Language, Theme } from './Preferences'
import { SearchButton } from './SearchButton'
import { Sidebar } from './Sidebar'

const Search = lazy(() => import('./Search'))

/** What surrounds every page. `newer`: the manager is another one than this page was made for. */
export function Frame({ newer }: { newer: boolean }) {
  const { t } = useWords()
  const [open, { toggle, close }] = useDisclosure()
  const [path] = useLocation()
  const stale = useStale()
  const [wall] = useAddress('wall') // a screen that nobody sits at
  useEffect(() => whenIdle(loadSoon), [])
  // biome-ignore lint/correctness/useExhaustiveDependencies: whoever has chosen wants to see the page
  useEffect(() => {
    close()
    window.scrollTo(0, 0)
  }, [path])
  if (wall)
    return (
      <main id="content" className={stale ? 'stale' : undefined}>
        <Banners newer={newer} />
        <Guard path={path}>
          <Suspense fallback={<Waiting />}>
            <Pages />
          </Suspense>
        </Guard>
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
        {t('frame.skip')}
      </a>
      <Later>
        <Search />
      </Later>
      <AppShell.Header className={classes.header}>
        <Burger opened={open} onClick={toggle} hiddenFrom="sm" size="sm" aria-label={t('frame.menu')} />
        <Link href="/" className={classes.brand}>
          <Mark size={26} />
          <span>hasys</span>
        </Link>
        <SearchButton />
        <div className={classes.right}>
          <Freshness />
          <Language />
          <Theme />
          <User />
        </div>
      </AppShell.Header>
      <AppShell.Navbar className={classes.navbar} aria-label={t('frame.menu')}>
        <Sidebar />
      </AppShell.Navbar>
      <AppShell.Main id="content" className={classes.main}>
        <Stage />
        <Banners newer={newer} />
        <div className={stale ? 'stale' : undefined}>
          <Guard path={path}>
            <Suspense fallback={<Waiting />}>
              <Pages />
            </Suspense>
          </Guard>
        </div>
      </AppShell.Main>
    </AppShell>
  )
}

function Pages() {
  const { administrator } = useVisitor()
  return (
    <Switch>
      {PAGES.filter((one) => administrator || !one.administrator).map(({ path, page: Page }) => (
        <Route key={path} path={path}>
          {(parts) => (
            <Page {...Object.fromEntries(Object.entries(parts).filter(([key]) => !/^\d/.test(key)))} />
          )}
        </Route>
      ))}
      <Route>
        <Missing />
      </Route>
    </Switch>
  )
}

function Waiting() {
  const { t } = useWords()
  return (
    <Center h={200}>
      <Loader role="img" aria-label={t('frame.loading')} />
    </Center>
  )
}

function User() {
  const { t } = useWords()
  const visitor = useVisitor()
  const become = useBecome()
  return (
    <Menu position="bottom-end" width={220}>
      <Menu.Target>
        <ActionIcon
          variant="subtle"
          color="gray"
          size={34}
          aria-label={t('frame.user', { name: visitor.name })}
        >
          <Person size={20} />
        </ActionIcon>
      </Menu.Target>
      <Menu.Dropdown>
        <Menu.Label>{visitor.name}</Menu.Label>
        <Menu.Item component={Link} href="/account" leftSection={<Gear size={16} />}>
          {t('frame.account')}
        </Menu.Item>
        <Menu.Item
          leftSection={<Logout size={16} />}
          onClick={() => ask(Door.method.logout, {}).then(become, () => location.reload())}
        >
          {t('frame.logout')}
        </Menu.Item>
      </Menu.Dropdown>
    </Menu>
  )
}
