// A description of unsaved changes: their effects on the service, and each changed value.

import { useI18n } from '../i18n/format'
import { displayName } from '../state/displayName'
import { type Effect, getEffects } from './effects'
import { useFaultTexts } from './faults'
import { useFieldLabels } from './labels'
import { type Change, diffValues, getManifestKey, type Manifest } from './manifests'
import classes from './Review.module.css'
import { findField } from './schema'

interface ChangesProps {
  changes: readonly Change[]
  /** The node that runs the group, or empty if the group is not running. */
  active: string
  /** Describes a restart of the whole group, which replaces the effects of the single changes. */
  interruption?: string
}

export function Changes({ changes, active, interruption }: ChangesProps) {
  return (
    <>
      {interruption ? (
        <p className={classes.effects} data-health="alone">
          <b>{interruption}</b>
        </p>
      ) : (
        <EffectList effects={getEffects(changes, active)} />
      )}
      {changes.map((change) => (
        <ChangeDiff key={getManifestKey((change.after ?? change.before) as Manifest)} change={change} />
      ))}
    </>
  )
}

/** Describe the effects of the changes on the service. */
function EffectList({ effects }: { effects: Effect[] }) {
  const { t } = useI18n()
  const disruptive = effects.filter((effect) => effect.disruptive)
  return (
    <div className={classes.effects} data-health={disruptive.length ? 'alone' : 'well'}>
      <b>{t(disruptive.length ? 'review.disruptive' : 'review.nonDisruptive')}</b>
      <ul>
        {[...disruptive, ...effects.filter((effect) => !effect.disruptive)].map((effect) => (
          <li key={`${effect.kind} ${effect.name}`} className={effect.kind === 'drops' ? 'warn' : undefined}>
            {t(`effect.${effect.kind}`, { name: effect.name, node: effect.node })}
          </li>
        ))}
      </ul>
    </div>
  )
}

function ChangeDiff({ change: { before, after } }: { change: Change }) {
  const { t } = useI18n()
  const { describeField } = useFaultTexts()
  const { getChoiceLabel } = useFieldLabels()
  const manifest = after ?? before
  if (!manifest) return null
  const lines = !after ? [] : before ? diffValues(before, after) : diffValues({}, { spec: after.spec })
  const format = (path: string, value: string) => {
    const field = findField(manifest.kind, path)
    if (field?.valueType === 'truth') return t(value === 'true' ? 'review.on' : 'review.off')
    return field?.valueType === 'choice' ? getChoiceLabel(value) : value
  }
  return (
    <section>
      <b>{displayName(manifest.metadata.name, manifest.metadata.labels)}</b>{' '}
      <span className="quiet">
        {t(`kind.${manifest.kind}`, { defaultValue: manifest.kind })}
        {!before && ` · ${t('review.new')}`}
        {!after && ` · ${t('review.deleted')}`}
      </span>
      {lines.length > 0 && (
        <ul className={classes.lines}>
          {lines.map((line) => (
            <li key={line.path}>
              <span className="quiet">{describeField(manifest.kind, line.path)}</span>
              <span>
                {line.before !== undefined && <del>{format(line.path, line.before)}</del>}{' '}
                {line.after !== undefined && <ins>{format(line.path, line.after)}</ins>}
              </span>
            </li>
          ))}
        </ul>
      )}
    </section>
  )
}
