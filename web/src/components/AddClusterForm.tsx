import { Alert, Button, Input, Radio, Textarea } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { useState } from 'react'
import { rpc } from '../api/client'
import { Clusters } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'
import { ROLES, toCeilingOption } from '../state/access'
import { ShellCommand } from './ShellCommand'

/** Let the user choose a ceiling, run one command on a node, and paste its output. */
export default function AddClusterForm({ onAdded }: { onAdded: () => void }) {
  const { t } = useI18n()
  const [ceiling, setCeiling] = useState('Editor')
  const [token, setToken] = useState('')
  const adding = useMutation({
    mutationFn: () => rpc(Clusters.method.add, { token: token.trim() }),
    onSuccess: onAdded,
  })
  return (
    <form
      className="stack"
      onSubmit={(event) => {
        event.preventDefault()
        adding.mutate()
      }}
    >
      <Radio.Group
        label={t('clusters.ceiling')}
        description={t('clusters.ceilingHint')}
        value={ceiling}
        onChange={setCeiling}
      >
        {[...ROLES].reverse().map((role) => (
          <Radio
            key={role}
            mt="xs"
            value={role}
            label={t(`users.role${role}`)}
            description={t(`clusters.ceiling${role}`)}
          />
        ))}
      </Radio.Group>
      <div>
        <Input.Label labelElement="div">{t('clusters.runCommand')}</Input.Label>
        <ShellCommand text={`hasys manager invite --ceiling ${toCeilingOption(ceiling)} --grant`} />
      </div>
      <Textarea
        label={t('clusters.paste')}
        description={t('clusters.serversAppear')}
        value={token}
        onChange={(event) => setToken(event.currentTarget.value)}
        minRows={3}
        autosize
        autoComplete="off"
        spellCheck={false}
      />
      {adding.error && (
        <Alert color="red" role="alert">
          {adding.error.message}
        </Alert>
      )}
      <Button
        type="submit"
        loading={adding.isPending}
        disabled={!token.trim()}
        style={{ alignSelf: 'flex-end' }}
      >
        {t('clusters.add')}
      </Button>
    </form>
  )
}
