export const PEOPLE = ['people']
export const LOG = ['people-log']
