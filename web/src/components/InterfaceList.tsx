import type { NodeView } from '../generated/hasys/v1/api_pb'
import { useI18n } from '../i18n/format'
import classes from './InterfaceList.module.css'

/** List the network interfaces of a node with their traffic or their fault. */
export function InterfaceList({ node }: { node: NodeView }) {
  const { t, bytes } = useI18n()
  const traffic = node.figures?.traffic ?? {}
  const names = [...new Set([...Object.keys(traffic), ...Object.keys(node.networks)])]
    .filter((name) => name !== 'lo')
    .sort()
  if (!names.length && !node.cut.length) return null
  return (
    <ul className={classes.all}>
      {names.map((name) => {
        const fault = node.networks[name]
        const rates = traffic[name]
        return (
          <li key={name} data-health={fault ? 'alone' : 'well'}>
            <span className={classes.dot} aria-hidden />
            <span>{name}</span>
            {fault ? (
              <b className="warn">{fault}</b>
            ) : (
              rates && (
                <span className="quiet" title={t('node.traffic')}>
                  ↓ {bytes(rates.received)}/s ↑ {bytes(rates.sent)}/s
                </span>
              )
            )}
          </li>
        )
      })}
      {node.cut.map((address) => (
        <li key={address} data-health="alone">
          <span className={classes.dot} aria-hidden />
          <span>{address}</span>
          <b className="warn">{t('node.unreachable')}</b>
        </li>
      ))}
    </ul>
  )
}
