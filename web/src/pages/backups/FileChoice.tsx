import { Anchor, Button, Checkbox, TagsInput, TextInput } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { useState } from 'react'
import { useI18n } from '../../i18n/format'
import { readTaskOutput, useTasks } from '../../state/tasks'
import { Failure } from '../servers/parts'
import classes from './Backups.module.css'
import { type GroupProps, getTaskTarget } from './group'
import { type FileEntry, parseFiles } from './listings'

const MAX_SHOWN = 200

interface FileChoiceProps extends GroupProps {
  /** The option that selects the backup, or empty. */
  pointOption: string
  paths: string[]
  onChange: (paths: string[]) => void
}

/** Let the user type paths, or pick them from the directories of a backup. Each directory is read only once. */
export function FileChoice({ pointOption, paths, onChange, ...group }: FileChoiceProps) {
  const { t, bytes, time } = useI18n()
  const { cluster, view } = group
  const tasks = useTasks(cluster.id)
  const [listings] = useState(() => new Map<string, FileEntry[]>())
  /** The directories that the user has opened, from the outermost one. */
  const [trail, setTrail] = useState<string[]>([])
  const [filter, setFilter] = useState('')
  const open = useMutation({
    mutationFn: async (next: string[]) => {
      const path = next.at(-1)
      if (path && !listings.has(path)) {
        const options = [pointOption, '--output=json']
        const task = await tasks.query({
          node: getTaskTarget(group).node,
          title: t('data.listFiles', { group: view.name }),
          arguments: ['data', 'backups', view.name, ...options, '--', path],
        })
        if (task.state !== 'Succeeded') return
        listings.set(path, parseFiles(await readTaskOutput(cluster.id, task), path))
      }
      setTrail(next)
      setFilter('')
    },
  })
  const current = trail.at(-1) ?? ''
  const roots = (view.backup?.directories ?? []).map((path): FileEntry => ({ path, isDirectory: true }))
  const getName = (path: string) => (current ? path.slice(current.length + 1) : path)
  const entries = (listings.get(current) ?? roots).filter(({ path }) =>
    getName(path).toLowerCase().includes(filter.toLowerCase()),
  )
  const toggle = (path: string) =>
    onChange(paths.includes(path) ? paths.filter((other) => other !== path) : [...paths, path])
  return (
    <>
      <TagsInput
        label={t('data.paths')}
        description={t('data.pathsHint')}
        splitChars={[]}
        value={paths}
        onChange={onChange}
        acceptValueOnBlur
      />
      {current && (
        <div className="row wrap">
          <Button size="xs" variant="default" onClick={() => open.mutate(trail.slice(0, -1))}>
            {t('data.up')}
          </Button>
          <b className="small">{current}</b>
          <TextInput
            size="xs"
            ml="auto"
            aria-label={t('data.filter')}
            placeholder={t('data.filter')}
            value={filter}
            onKeyDown={(event) => event.key === 'Enter' && event.preventDefault()} // It would start the restore.
            onChange={(event) => setFilter(event.currentTarget.value)}
          />
        </div>
      )}
      <ul className={classes.entries} aria-label={t('data.files')} aria-busy={open.isPending}>
        {entries.slice(0, MAX_SHOWN).map(({ path, isDirectory, size = 0, modified }) => (
          <li key={path} className="row">
            <Checkbox
              size="xs"
              aria-label={path}
              checked={paths.includes(path)}
              onChange={() => toggle(path)}
            />
            {isDirectory ? (
              <Anchor
                component="button"
                type="button"
                size="sm"
                ta="left"
                disabled={!pointOption || open.isPending}
                onClick={() => open.mutate([...trail, path])}
              >
                {getName(path)}/
              </Anchor>
            ) : (
              getName(path)
            )}
            <span className={`quiet small ${classes.details}`}>
              {!isDirectory && `${bytes(size)} · ${time(modified)}`}
              {open.isPending && open.variables.at(-1) === path && t('layout.loading')}
            </span>
          </li>
        ))}
        {!entries.length && <li className="quiet">{t('data.noFiles')}</li>}
        {entries.length > MAX_SHOWN && (
          <li className="quiet">{t('data.moreFiles', { number: entries.length - MAX_SHOWN })}</li>
        )}
      </ul>
      <Failure text={open.error?.message} />
    </>
  )
}
