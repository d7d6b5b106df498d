import { Checkbox, Input, NumberInput, Radio, TagsInput } from '@mantine/core'
import { Panel } from '../../components/Panel'
import { type Balancing, isValidBalancing } from '../../form/wizard'
import { useI18n } from '../../i18n/format'

interface BalancingFieldsProps {
  members: readonly string[]
  excluded: readonly string[]
  balancing: Balancing
  onExclude: (excluded: string[]) => void
  onChange: (balancing: Balancing) => void
}

/** Render the nodes of a new farm, and the rules that distribute the clients among them. */
export function BalancingFields({ members, excluded, balancing, onExclude, onChange }: BalancingFieldsProps) {
  const { t, percent } = useI18n()
  const { affinity, ports, weights } = balancing
  const getWeight = (node: string) => (excluded.includes(node) ? 0 : (weights[node] ?? 1))
  const total = members.reduce((sum, node) => sum + getWeight(node), 0)
  const toggle = (node: string) =>
    onExclude(excluded.includes(node) ? excluded.filter((other) => other !== node) : [...excluded, node])
  return (
    <Panel title={t('farm.rules')}>
      <div className="stack">
        <Input.Wrapper label={t('farm.weights')} description={t('farm.weightsHint')}>
          {[...members].sort().map((node) => (
            <div key={node} className="row" style={{ marginTop: 8 }}>
              <Checkbox
                w={160}
                label={node}
                checked={!excluded.includes(node)}
                onChange={() => toggle(node)}
              />
              <NumberInput
                w={90}
                aria-label={t('farm.weight', { node })}
                min={0}
                max={1000}
                allowDecimal={false}
                allowNegative={false}
                disabled={excluded.includes(node)}
                value={weights[node] ?? 1}
                onChange={(value) =>
                  onChange({ ...balancing, weights: { ...weights, [node]: Number(value) } })
                }
              />
              {total > 0 && <span className="quiet">{percent((100 * getWeight(node)) / total)}</span>}
            </div>
          ))}
        </Input.Wrapper>
        <Radio.Group
          label={t('farm.affinity')}
          description={t('farm.affinityHint')}
          value={affinity}
          onChange={(value) => onChange({ ...balancing, affinity: value as Balancing['affinity'] })}
        >
          {['none', 'all', 'ports'].map((value) => (
            <Radio key={value} mt={8} value={value} label={t(`farm.affinity_${value}`)} />
          ))}
        </Radio.Group>
        {affinity === 'ports' && (
          <TagsInput
            label={t('farm.ports')}
            value={ports}
            onChange={(values) => onChange({ ...balancing, ports: values })}
            error={!isValidBalancing(balancing) && t('farm.portsInvalid')}
            splitChars={[',', ' ']}
            acceptValueOnBlur
          />
        )}
      </div>
    </Panel>
  )
}
