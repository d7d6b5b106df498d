import { Switch } from '@mantine/core'
import { useState } from 'react'
import { Panel } from '../../components/Panel'
import { useI18n } from '../../i18n/format'
import { useDesktopNotificationSetting } from '../../layout/useDesktopNotifications'

export function DesktopNotificationPanel() {
  const { t } = useI18n()
  const [enabled, setEnabled] = useDesktopNotificationSetting()
  const [permission, setPermission] = useState(globalThis.Notification?.permission)
  if (!permission) return null
  const change = async (checked: boolean) => {
    setEnabled(checked)
    if (checked) setPermission(await Notification.requestPermission())
  }
  return (
    <Panel title={t('account.desktop')}>
      <Switch
        label={t('account.desktopLabel')}
        description={t('account.desktopHint')}
        checked={enabled && permission === 'granted'}
        onChange={(event) => change(event.currentTarget.checked)}
        error={enabled && permission === 'denied' && t('account.desktopDenied')}
      />
    </Panel>
  )
}
