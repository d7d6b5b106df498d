// The optional alarm sound. The setting is stored in the browser, because it depends on where the screen is.
import { ActionIcon, Menu } from '@mantine/core'
import { useLocalStorage } from '@mantine/hooks'
import IconVolume from '@tabler/icons-react/icons/IconVolume'
import IconVolumeOff from '@tabler/icons-react/icons/IconVolumeOff'
import { useEffect, useState } from 'react'
import { useI18n } from '../i18n/format'
import { type Alert, getAlarmCauses } from '../state/alerts'
import { useSnapshotAge } from '../state/liveStore'
import classes from './Banners.module.css'

const REPEAT_MS = 10_000
/** A restart of the manager or a computer that wakes up should not sound the alarm. */
const OFFLINE_ALARM_SECONDS = 15
const TONES_HZ = [880, 660, 880, 660]
const TONE_SECONDS = 0.2

let audio: AudioContext | undefined
function getAudio(): AudioContext {
  audio ??= new AudioContext()
  return audio
}

function playAlarm() {
  const context = getAudio()
  const oscillator = new OscillatorNode(context, { type: 'triangle' })
  for (const [index, frequency] of TONES_HZ.entries())
    oscillator.frequency.setValueAtTime(frequency, context.currentTime + index * TONE_SECONDS)
  oscillator.connect(new GainNode(context, { gain: 0.4 })).connect(context.destination)
  oscillator.start()
  oscillator.stop(context.currentTime + TONES_HZ.length * TONE_SECONDS)
}

function useSoundSetting() {
  const { t } = useI18n()
  const [enabled, setEnabled] = useLocalStorage({
    key: 'hasys-sound',
    defaultValue: false,
    getInitialValueInEffect: false,
  })
  const toggle = () => {
    if (!enabled) playAlarm() // The user can check the volume, and the click permits later sounds.
    setEnabled(!enabled)
  }
  return {
    enabled,
    toggle,
    label: t(enabled ? 'alert.soundOff' : 'alert.soundOn'),
    Icon: enabled ? IconVolume : IconVolumeOff,
  }
}

export function SoundToggle() {
  const { toggle, label, Icon } = useSoundSetting()
  return (
    <ActionIcon
      variant="subtle"
      color="gray"
      size={34}
      visibleFrom="sm"
      onClick={toggle}
      aria-label={label}
      title={label}
    >
      <Icon size={18} />
    </ActionIcon>
  )
}

/** Render the same toggle for a phone, whose header has no space for the button. */
export function SoundMenuItem() {
  const { toggle, label, Icon } = useSoundSetting()
  return (
    <Menu.Item hiddenFrom="sm" leftSection={<Icon size={16} />} onClick={toggle}>
      {label}
    </Menu.Item>
  )
}

/** Sound the alarm, if it is enabled, while a critical problem is neither acknowledged nor muted. */
export function AlarmSound({ alerts }: { alerts: Alert[] }) {
  return useSoundSetting().enabled && <EnabledAlarm alerts={alerts} />
}

/** Return whether the browser blocks sound. After a page load, it does so until the user interacts. */
function useIsSoundBlocked(): boolean {
  const [blocked, setBlocked] = useState(() => getAudio().state !== 'running')
  useEffect(() => {
    const context = getAudio()
    const listening = new AbortController()
    const update = () => setBlocked(context.state !== 'running')
    context.addEventListener('statechange', update, listening)
    for (const type of ['click', 'keydown'])
      document.addEventListener(type, () => context.resume(), listening)
    update()
    return () => listening.abort()
  }, [])
  return blocked
}

function EnabledAlarm({ alerts }: { alerts: Alert[] }) {
  const { t } = useI18n()
  const blocked = useIsSoundBlocked()
  const causes = useSnapshotAge() >= OFFLINE_ALARM_SECONDS ? ['offline'] : getAlarmCauses(alerts)
  const [muted, setMuted] = useState<string[]>([])
  // A problem that ends and returns sounds the alarm again.
  const stillMuted = muted.filter((cause) => causes.includes(cause))
  if (stillMuted.length < muted.length) setMuted(stillMuted)
  const ringing = !blocked && causes.length > stillMuted.length
  useEffect(() => {
    if (!ringing) return
    playAlarm()
    const timer = setInterval(playAlarm, REPEAT_MS)
    return () => clearInterval(timer)
  }, [ringing])
  if (!blocked && !ringing) return null
  return (
    <p className="row small">
      {blocked ? <IconVolumeOff size={16} aria-hidden /> : <IconVolume size={16} aria-hidden />}
      {blocked ? (
        t('alert.soundBlocked')
      ) : (
        <button type="button" className={classes.action} onClick={() => setMuted(causes)}>
          {t('alert.mute')}
        </button>
      )}
    </p>
  )
}
