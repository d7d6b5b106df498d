// The links to the online help, which is the manual as the manager serves it below /help.
import { BASE_PATH } from '../api/basePath'
import topics from './helpTopics.json'

export type HelpTopic = keyof typeof topics

/** Return the URL of a topic in the given language. */
export function helpUrl(topic: HelpTopic, language: string): string {
  return `${BASE_PATH}/help/${topics[topic][language === 'ko' ? 'ko' : 'en']}`
}
