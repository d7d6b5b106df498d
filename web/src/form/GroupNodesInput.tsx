import { ActionIcon, Button, Input, Menu, NumberInput, Select } from '@mantine/core'
import IconPlus from '@tabler/icons-react/icons/IconPlus'
import IconX from '@tabler/icons-react/icons/IconX'
import { useI18n } from '../i18n/format'
import { useForm } from './context'
import classes from './Fields.module.css'
import { useFieldLabels } from './labels'
import type { FieldData } from './manifests'

const PATH = 'spec.nodes'
const PRIORITY_STEP = 10

interface GroupNodesInputProps {
  data: readonly { name: string; priority?: number; weight?: number; takeover?: string }[]
  onChange: (path: string, value: FieldData) => void
}

/** Render the nodes of a group, with one row for each. */
export function GroupNodesInput({ data, onChange }: GroupNodesInputProps) {
  const { t } = useI18n()
  const { faults, members, isFarm } = useForm()
  const { getLabel, getChoiceLabel, getDescription } = useFieldLabels()
  const unused = members.filter((name) => !data.some((node) => node.name === name))
  const lowestPriority = Math.min(100, ...data.map((node) => node.priority ?? 0))
  const error = [...faults].find(([path]) => path.startsWith(PATH))?.[1]
  const description = [PATH, `${PATH}[].${isFarm ? 'weight' : 'takeover'}`].map((path) =>
    getDescription('Group', path),
  )
  return (
    <Input.Wrapper description={description.join(' ')} error={error}>
      {data.map((node, index) => {
        const path = `${PATH}[${index}]`
        const renderNumber = (field: 'priority' | 'weight') => (
          <NumberInput
            label={getLabel('Group', `${path}.${field}`)}
            value={node[field] ?? ''}
            min={0}
            allowDecimal={false}
            onChange={(value) => onChange(`${path}.${field}`, value === '' ? undefined : Number(value))}
          />
        )
        return (
          <fieldset className={classes.node} key={node.name} aria-label={node.name}>
            <b>{node.name}</b>
            {renderNumber('priority')}
            {isFarm ? (
              renderNumber('weight')
            ) : (
              <Select
                label={getLabel('Group', `${path}.takeover`)}
                data={['default', 'Auto', 'Manual'].map((value) => ({ value, label: getChoiceLabel(value) }))}
                value={node.takeover ?? 'default'}
                onChange={(value) => onChange(`${path}.takeover`, value === 'default' ? undefined : value)}
                allowDeselect={false}
              />
            )}
            <ActionIcon
              variant="subtle"
              color="gray"
              size={36}
              aria-label={t('settings.removeNode', { node: node.name })}
              onClick={() => onChange(path, undefined)}
            >
              <IconX size={18} />
            </ActionIcon>
          </fieldset>
        )
      })}
      {unused.length > 0 && (
        <Menu position="bottom-start">
          <Menu.Target>
            <Button mt="sm" variant="default" size="compact-sm" leftSection={<IconPlus size={14} />}>
              {t('settings.addNode')}
            </Button>
          </Menu.Target>
          <Menu.Dropdown>
            {unused.map((name) => (
              <Menu.Item
                key={name}
                onClick={() =>
                  onChange(`${PATH}[${data.length}]`, {
                    name,
                    priority: Math.max(0, lowestPriority - PRIORITY_STEP),
                  })
                }
              >
                {name}
              </Menu.Item>
            ))}
          </Menu.Dropdown>
        </Menu>
      )}
    </Input.Wrapper>
  )
}
