import { Button, Modal, Select } from '@mantine/core'
import { useState } from 'react'
import { Command } from '../../components/CodeBlock'
import type { Person, Standing } from '../../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../../i18n/format'
import { type Alike, alike, giving, ROLES, type Role } from '../../state/access'
import { usePicture } from '../../state/liveStore'

/** What somebody may do in each cluster; where it is nothing, what to type so that he may. */
export function Standings({ person }: { person: Person }) {
  const { t } = useWords()
  const name = useClusterName()
  const [without, setWithout] = useState<Standing[]>()
  const told = (one: Alike) =>
    [
      one.role && t(`people.role${one.role}`),
      ...one.groups.map(([group, role]) => t('people.inGroup', { group, role: t(`people.role${role}`) })),
    ]
      .filter(Boolean)
      .join(', ')
  return (
    <ul className="small">
      {alike(person.standings).map((one) => {
        const none = one.clusters.filter((cluster) => cluster.access)
        return (
          <li key={one.clusters[0]?.cluster} className="row wrap" style={{ marginTop: 4 }}>
            <span className="quiet">{one.clusters.map((cluster) => name(cluster.cluster)).join(', ')}</span>
            <span className={none.length ? 'warn' : undefined}>{told(one) || t('people.none')}</span>
            {none.length > 0 && (
              <Button size="compact-xs" variant="default" onClick={() => setWithout(none)}>
                {t('people.give')}
              </Button>
            )}
          </li>
        )
      })}
      <Modal
        opened={without !== undefined}
        onClose={() => setWithout(undefined)}
        title={t('people.giveTo', { name: person.name })}
        closeButtonProps={{ 'aria-label': t('offer.close') }}
        size="lg"
      >
        {without && <Giving person={person} standings={without} />}
      </Modal>
    </ul>
  )
}

/** The manager gives no rights: an administrator of the cluster does, there. */
function Giving({ person, standings }: { person: Person; standings: Standing[] }) {
  const { t } = useWords()
  const name = useClusterName()
  const [cluster, setCluster] = useState(standings[0]?.cluster ?? '')
  const [role, setRole] = useState<Role>('Operator')
  const [group, setGroup] = useState('')
  const there = standings.find((one) => one.cluster === cluster)
  const groups = Object.keys(there?.directory ?? {}).sort()
  const who = group ? { directoryGroup: group } : { person: person.name }
  const access = (group ? there?.directory[group] : there?.access) ?? ''
  return (
    <div className="stack">
      {standings.length > 1 && (
        <Select
          label={t('word.cluster')}
          data={standings.map((one) => ({ value: one.cluster, label: name(one.cluster) }))}
          value={cluster}
          onChange={(value) => value && setCluster(value)}
          allowDeselect={false}
          searchable
        />
      )}
      {groups.length > 0 && (
        <Select
          label={t('people.forWhom')}
          data={[
            { value: '', label: person.name },
            ...groups.map((one) => ({ value: one, label: t('people.everybody', { group: one }) })),
          ]}
          value={group}
          onChange={(value) => setGroup(value ?? '')}
          allowDeselect={false}
        />
      )}
      <Select
        label={t('people.role')}
        description={t(`people.may${role}`)}
        data={ROLES.map((one) => ({ value: one, label: t(`people.role${one}`) }))}
        value={role}
        onChange={(value) => value && setRole(value as Role)}
        allowDeselect={false}
      />
      <Command about={t('people.type', { cluster: name(cluster) })} text={giving(who, access, role)} />
    </div>
  )
}

function useClusterName(): (id: string) => string {
  const { clusters } = usePicture()
  return (id) => clusters.get(id)?.name ?? id
}
