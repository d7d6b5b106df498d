export const USERS_KEY = ['people']
export const AUDIT_LOG_KEY = ['people-log']
export const SECOND_FACTOR_KEY = ['secondFactor']
