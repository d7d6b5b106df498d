// Doing something: what would follow, the yes, each step as it happens, and an end that nobody can overlook.
import { Button, Menu, Modal } from '@mantine/core'
import More from '@tabler/icons-react/icons/IconDots'
import { useState } from 'react'
import { useWords } from '../i18n/format'
import { type Offer, USUAL } from '../state/actions'
import type { Rights } from '../state/permissions'
import type { Cluster } from '../state/snapshot'
import { Ask } from './ActionForm'
import { Progress } from './OperationProgress'

interface ActProps {
  cluster: Cluster
  offers: Offer[]
  rights: Rights
}

/** A button for what most people want now, and a menu with the rest; forced ones stand apart. */
export function Act({ cluster, offers, rights }: ActProps) {
  const { t } = useWords()
  const [open, setOpen] = useState<Offer>()
  const allowed = offers.filter((one) => rights.operate && !one.administrator)
  const others = offers.filter((one) => one.administrator)
  const first = allowed[0] && USUAL.includes(allowed[0].name) ? allowed[0] : undefined
  const rest = allowed.filter((one) => one !== first)
  return (
    <div className="row">
      {first && <Button onClick={() => setOpen(first)}>{t(`offer.${first.name}`)}</Button>}
      {rest.length + others.length > 0 && (
        <Menu position="bottom-end" width={260}>
          <Menu.Target>
            <Button variant="default" leftSection={<More size={18} />}>
              {t('offer.more')}
            </Button>
          </Menu.Target>
          <Menu.Dropdown>
            {rest.map((one) => (
              <Menu.Item key={one.name} onClick={() => setOpen(one)}>
                {t(`offer.${one.name}`)}
              </Menu.Item>
            ))}
            {others.length > 0 && <Menu.Label>{t('offer.emergency')}</Menu.Label>}
            {others.map((one) => (
              <Menu.Item key={one.name} c="var(--bad)" onClick={() => setOpen(one)}>
                {t(`offer.${one.name}`)}
              </Menu.Item>
            ))}
          </Menu.Dropdown>
        </Menu>
      )}
      {open && (
        <Doing
          cluster={cluster}
          offer={open}
          allowed={open.administrator ? rights.administrate : rights.operate}
          close={() => setOpen(undefined)}
        />
      )}
    </div>
  )
}

/** The question, and then how it goes. */
export function Doing({
  cluster,
  offer,
  allowed,
  close,
}: {
  cluster: Cluster
  offer: Offer
  allowed: boolean
  close: () => void
}) {
  const { t } = useWords()
  const [operation, setOperation] = useState('')
  const [first] = useState(() => cluster.events.at(-1)?.metadata?.name ?? '')
  return (
    <Modal
      opened
      onClose={close}
      title={t(`offer.${offer.name}`)}
      size="lg"
      closeButtonProps={{ 'aria-label': t('offer.close') }}
      closeOnClickOutside={false}
      styles={{ title: { fontWeight: 650, fontSize: '1.125rem' } }}
    >
      {operation ? (
        <Progress cluster={cluster} offer={offer} operation={operation} after={first} close={close} />
      ) : (
        <Ask cluster={cluster} offer={offer} allowed={allowed} begun={setOperation} close={close} />
      )}
    </Modal>
  )
}
