import { Alert, Anchor } from '@mantine/core'
import IconLifebuoy from '@tabler/icons-react/icons/IconLifebuoy'
import { EmergencyAddresses } from '../components/EmergencyAddresses'
import type { Protection } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'

interface Props {
  protection: Protection
  isDisconnected: boolean
}

/** Mark an emergency instance as such, and name the other addresses of the manager when the connection is lost. */
export default function ProtectionBanner({ protection, isDisconnected }: Props) {
  const { t, time } = useI18n()
  const { emergencyNode: node, snapshotTime, url, group } = protection
  if (!node && !isDisconnected) return null
  const title = !node ? 'otherAddresses' : isDisconnected ? 'emergencyEnded' : 'emergency'
  return (
    <Alert color="orange" icon={<IconLifebuoy />} title={t(`managerProtection.${title}`, { node })}>
      {!node && (
        <>
          <p>{t('managerProtection.tryEmergency')}</p>
          <EmergencyAddresses protection={protection} />
        </>
      )}
      {node && isDisconnected && (
        <p>
          {t('managerProtection.tryManager')}{' '}
          <Anchor underline="always" inherit c="inherit" href={url}>
            {url}
          </Anchor>
        </p>
      )}
      {node && !isDisconnected && (
        <p>
          {t('managerProtection.limits', { group, time: time(Number(snapshotTime?.seconds ?? 0) * 1000) })}
        </p>
      )}
    </Alert>
  )
}
