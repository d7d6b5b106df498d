import { create } from '@bufbuild/protobuf'
import { Alert, Button, Fieldset, Loader, Modal, MultiSelect, SimpleGrid } from '@mantine/core'
import { useMutation, useQuery, useQueryClient } from '@tanstack/react-query'
import { useState } from 'react'
import { rpc } from '../../api/client'
import {
  type EventSelection_Exclusion as Exclusion,
  EventSelection_ExclusionSchema as ExclusionSchema,
  Past,
} from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { getReasonOptions } from '../../i18n/reasonOptions'
import { useSnapshot } from '../../state/liveStore'
import { useVisitor } from '../../state/visitor'

/** Let an administrator choose which events are stored. Other users learn only that some are not. */
export function StoredEvents() {
  const { t } = useI18n()
  const { administrator } = useVisitor()
  const [opened, setOpened] = useState(false)
  const { data } = useQuery({ queryKey: ['past', 'kept'], queryFn: () => rpc(Past.method.kept, {}) })
  if (!data) return null
  if (!administrator) return data.selective && <span className="quiet small">{t('storedEvents.some')}</span>
  return (
    <>
      <Button variant="subtle" color="gray" onClick={() => setOpened(true)}>
        {t(data.selective ? 'storedEvents.some' : 'storedEvents.all')}
      </Button>
      <Modal
        opened={opened}
        onClose={() => setOpened(false)}
        closeButtonProps={{ 'aria-label': t('action.close') }}
        styles={{ title: { fontWeight: 650 } }}
        title={t('storedEvents.title')}
        size="lg"
      >
        <SelectionForm onClose={() => setOpened(false)} />
      </Modal>
    </>
  )
}

function SelectionForm({ onClose }: { onClose: () => void }) {
  const { t } = useI18n()
  const queryClient = useQueryClient()
  const { data, error } = useQuery({
    queryKey: ['past', 'kept', 'selection'],
    queryFn: () => rpc(Past.method.getSelection, {}),
  })
  const [edited, setEdited] = useState<Exclusion[]>()
  const exclusions = edited ?? data?.exclusions ?? []
  const save = useMutation({
    mutationFn: () => rpc(Past.method.setSelection, { exclusions }),
    onSuccess: () => queryClient.invalidateQueries({ queryKey: ['past', 'kept'] }).then(onClose),
  })
  if (!data) return error ? <Alert color="red">{error.message}</Alert> : <Loader />
  return (
    <div className="stack">
      <p className="small">{t('storedEvents.hint')}</p>
      {exclusions.map((exclusion, index) => (
        <ExclusionFields
          // biome-ignore lint/suspicious/noArrayIndexKey: an exclusion has no identity but its position
          key={index}
          exclusion={exclusion}
          reasons={data.optionalReasons}
          onChange={(changed) =>
            setEdited(exclusions.flatMap((old) => (old === exclusion ? (changed ?? []) : old)))
          }
        />
      ))}
      {save.error && <Alert color="red">{save.error.message}</Alert>}
      <div className="row apart">
        <Button variant="default" onClick={() => setEdited([...exclusions, create(ExclusionSchema)])}>
          {t('storedEvents.add')}
        </Button>
        <Button disabled={!edited} loading={save.isPending} onClick={() => save.mutate()}>
          {t('notifications.save')}
        </Button>
      </div>
    </div>
  )
}

interface ExclusionFieldsProps {
  exclusion: Exclusion
  reasons: string[]
  /** Called without a value to remove the exclusion. */
  onChange: (exclusion?: Exclusion) => void
}

function ExclusionFields({ exclusion, reasons, onChange }: ExclusionFieldsProps) {
  const { t, language } = useI18n()
  const clusters = [...useSnapshot().clusters.values()]
  const renderScope = (field: 'clusters' | 'nodes' | 'groups', names: string[]) => (
    <MultiSelect
      label={t(`menu.${field}`)}
      placeholder={exclusion[field].length ? '' : t('history.all')}
      data={[...new Set([...names, ...exclusion[field]])].sort()}
      value={exclusion[field]}
      onChange={(values) => onChange({ ...exclusion, [field]: values })}
      limit={100}
      searchable
    />
  )
  return (
    <Fieldset>
      <div className="stack">
        <MultiSelect
          label={t('storedEvents.reasons')}
          data={getReasonOptions(language).filter(({ value }) => reasons.includes(value))}
          value={exclusion.reasons}
          onChange={(values) => onChange({ ...exclusion, reasons: values })}
          searchable
        />
        <SimpleGrid cols={{ base: 1, xs: 3 }}>
          {renderScope(
            'clusters',
            clusters.map(({ id }) => id),
          )}
          {renderScope(
            'nodes',
            clusters.flatMap(({ nodes }) => [...nodes.keys()]),
          )}
          {renderScope(
            'groups',
            clusters.flatMap(({ groups }) => [...groups.keys()]),
          )}
        </SimpleGrid>
        <div>
          <Button variant="default" size="compact-sm" onClick={() => onChange()}>
            {t('storedEvents.remove')}
          </Button>
        </div>
      </div>
    </Fieldset>
  )
}
