import { Button, Center } from '@mantine/core'
import { Component, type ReactNode } from 'react'
import { ask } from '../api/client'
import { Door } from '../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../i18n/format'

const TRIED = 'hasys-loaded-again'
/** Milliseconds within which a page is not loaded again by itself twice. */
const ONCE = 10_000

interface GuardProps {
  /** Another one: what was wrong belongs to the page that was left. */
  path?: string
  children: ReactNode
}

/** Around what may fail: says so instead of showing nothing. A part that only an older build had is loaded with the new one. */
export class Guard extends Component<GuardProps, { broken: boolean; path?: string }> {
  state: { broken: boolean; path?: string } = { broken: false }

  static getDerivedStateFromError() {
    return { broken: true }
  }

  static getDerivedStateFromProps({ path }: GuardProps, before: { path?: string }) {
    return path === before.path ? null : { broken: false, path }
  }

  componentDidCatch(error: Error) {
    if (!/import|preload/i.test(error.message)) return
    if (sessionStorage.forgetful) return // see public/first.js: it would load again and again
    if (Date.now() - Number(sessionStorage.getItem(TRIED) ?? 0) < ONCE) return
    const again = () => {
      sessionStorage.setItem(TRIED, String(Date.now()))
      location.reload()
    }
    ask(Door.method.look, {}).then(again, () => {}) // while the manager is off the browser would show nothing at all
  }

  render() {
    return this.state.broken ? <Broken /> : this.props.children
  }
}

function Broken() {
  const { t } = useWords()
  return (
    <Center mih={240} role="alert">
      <div className="stack" style={{ alignItems: 'center', maxWidth: 480, textAlign: 'center' }}>
        <p>{t('frame.broken')}</p>
        <Button onClick={() => location.reload()}>{t('frame.reload')}</Button>
      </div>
    </Center>
  )
}
