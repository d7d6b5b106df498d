import { Button, Center } from '@mantine/core'
import { Component, type ReactNode } from 'react'
import { rpc } from '../api/client'
import { Door } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'

const RELOAD_STORAGE_KEY = 'hasys-loaded-again'
/** The minimum time between two automatic reloads. */
const MIN_RELOAD_INTERVAL_MS = 10_000

interface ErrorBoundaryProps {
  /** A change of the path resets the error, which belongs to the previous page. */
  path?: string
  children: ReactNode
}

/**
 * Shows an error message instead of a blank page. If a chunk of an older build fails to load, it reloads the
 * page to get the new build.
 */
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
    // Without persistent storage (see public/first.js), the page would reload in a loop.
    if (sessionStorage.inMemory) return
    if (Date.now() - Number(sessionStorage.getItem(RELOAD_STORAGE_KEY) ?? 0) < MIN_RELOAD_INTERVAL_MS) return
    const reload = () => {
      sessionStorage.setItem(RELOAD_STORAGE_KEY, String(Date.now()))
      location.reload()
    }
    // Reload only if the manager responds. Otherwise the browser would show nothing at all.
    rpc(Door.method.look, {}).then(reload, () => {})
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
