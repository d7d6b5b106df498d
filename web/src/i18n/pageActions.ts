// The cluster writes its messages for the command line. Where a message recommends a command for which the
// page has an action, the page names that action instead.
import i18next from 'i18next'
import type { Live } from '../generated/hasys/manager/v1/manager_pb'

/** The key in `action.json` for each command. */
const ACTIONS: Record<string, string> = {
  'fence-confirm': 'confirm',
  'maintenance off': 'resume',
  'maintenance on': 'pause',
  pause: 'pause',
  resume: 'resume',
  retry: 'retry',
  start: 'start',
  switchover: 'switchover',
}
const NAME = '[a-z0-9][a-z0-9.-]*'
// Without --failover-only, `hasys maintenance` is another action.
const VERBS = Object.keys(ACTIONS).map((verb) =>
  verb.startsWith('maintenance') ? `${verb}(?=(?: ${NAME})? --failover-only)` : verb,
)
const COMMAND = `'?hasys (${VERBS.join('|')})(?: (?:--to )?${NAME})*(?: --failover-only)?'?`
const COMMANDS = `${COMMAND}(?: (?:or|또는) ${COMMAND})?`
const RECOMMENDATION = new RegExp(`run ${COMMANDS}|${COMMANDS} 명령(?:을 실행|으로)`, 'g')

/** Replace "run 'hasys retry'" with "use “Retry failed steps”", and likewise in Korean. */
export function nameActions(text: string): string {
  return text.replace(RECOMMENDATION, (phrase) =>
    phrase
      .replace(new RegExp(COMMAND, 'g'), (_, command) =>
        i18next.t('advice.action', { name: i18next.t(`action.${ACTIONS[command]}`) }),
      )
      .replace(/^run /, 'use ')
      .replace(/명령을 실행$/, '기능을 사용')
      .replace(/명령으로$/, '기능으로'),
  )
}

/** Apply `nameActions` to the reasons in a message that has just arrived, and return the message. */
export function nameActionsInReasons(message: Live): Live {
  for (const { view } of message.clusters.flatMap((cluster) => cluster.groups)) {
    if (!view) continue
    view.reason = nameActions(view.reason)
    view.alone = nameActions(view.alone)
    for (const [node, reason] of Object.entries(view.hindered)) view.hindered[node] = nameActions(reason)
  }
  return message
}
