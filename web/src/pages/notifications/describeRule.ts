// A rule as a sentence. Pure.
import type { Contact, Hours, Rule } from '../../generated/hasys/manager/v1/manager_pb'

type Say = (key: string, parts?: Record<string, unknown>) => string

/** "Night shift: what is critical, in all groups, at any time". */
export function sentence(
  rule: Rule,
  contacts: readonly Contact[],
  cluster: (id: string) => string,
  t: Say,
): string {
  const names = rule.contacts.map((id) => contacts.find((one) => one.id === id)?.name ?? '?').join(', ')
  return t('notifications.sentence', {
    names,
    grade: t(`notifications.from${rule.grade}`),
    where: where(rule, cluster, t),
    when: rule.hours ? when(rule.hours, t) : t('notifications.always'),
  })
}

function where(rule: Rule, cluster: (id: string) => string, t: Say): string {
  const business = rule.labels.map((label) => label.replace(/^[^=]*=/, ''))
  const groups = [...business, ...rule.groups].join(', ')
  const clusters = rule.clusters.map(cluster).join(', ')
  if (groups && clusters) return t('notifications.groupsOf', { groups, clusters })
  if (groups) return t('notifications.groups', { groups })
  return clusters ? t('notifications.clusters', { clusters }) : t('notifications.everywhere')
}

function when(hours: Hours, t: Say): string {
  const days = hours.days.length ? hours.days.map((day) => t(`notifications.day${day}`)).join(', ') : ''
  const time = `${hours.begin || '00:00'}–${hours.end || '24:00'}`
  return t(days ? 'notifications.onDays' : 'notifications.eachDay', { days, time })
}
