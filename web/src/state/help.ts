// The links to the online help, which is the manual as the manager serves it below /help.
import { BASE_PATH } from '../api/basePath'
import topics from './helpTopics.json'

export type HelpTopic = keyof typeof topics

/** Return the URL of a topic. In Korean it is that of the Korean page, if the manual has one. */
export function helpUrl(topic: HelpTopic, language: string): string {
  return `${BASE_PATH}/help/${topics[topic][language === 'ko' ? 'ko' : 'en']}`
}
