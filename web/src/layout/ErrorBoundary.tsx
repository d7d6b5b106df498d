import { Button, Center } from '@mantine/core'
import { Component, type ReactNode } from 'react'
import { rpc } from '../api/client'
import { Door } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'

const RELOAD_STORAGE_KEY = 'hasys-loaded-again'
/** Milliseconds within which a page is not loaded again by itself twice. */
const MIN_RELOAD_INTERVAL_MS = 10_000

interface ErrorBoundaryProps {
  /** Another one: what was wrong belongs to the page that was left. */
  path?: string
  children: ReactNode
}

/** Around what may fail: says so instead of showing nothing. A part that only an older build had is loaded with the new one. */
export class ErrorBoundary extends Component<ErrorBoundaryProps, { broken: boolean; path?: string }> {
  state: { broken: boolean; path?: string } = { broken: false }

  static getDerivedStateFromError() {
    return { broken: true }
  }

  static getDerivedStateFromProps({ path }: ErrorBoundaryProps, state: { path?: string }) {
    return path === state.path ? null : { broken: false, path }
  }

  componentDidCatch(error: Error) {
    if (!/import|preload/i.test(error.message)) return
    if (sessionStorage.inMemory) return // see public/first.js: it would load again and again
    if (Date.now() - Number(sessionStorage.getItem(RELOAD_STORAGE_KEY) ?? 0) < MIN_RELOAD_INTERVAL_MS) return
    const reload = () => {
      sessionStorage.setItem(RELOAD_STORAGE_KEY, String(Date.now()))
      location.reload()
    }
    rpc(Door.method.look, {}).then(reload, () => {}) // while the manager is off the browser would show nothing at all
  }

  render() {
    return this.state.broken ? <ErrorFallback /> : this.props.children
  }
}

function ErrorFallback() {
  const { t } = useI18n()
  return (
    <Center mih={240} role="alert">
      <div className="stack" style={{ alignItems: 'center', maxWidth: 480, textAlign: 'center' }}>
        <p>{t('layout.broken')}</p>
        <Button onClick={() => location.reload()}>{t('layout.reload')}</Button>
      </div>
    </Center>
  )
}
