import { Button, Checkbox, FileButton } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { useState } from 'react'
import { rpc } from '../../api/client'
import { Modules } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'

/** The name of the archive in the task's working directory. */
export const ARCHIVE_FILE = 'module.hasys'

/** Hold a module from a signed archive, and whether the user trusts its signer. */
export function useModuleUpload() {
  const [isTrusted, setTrusted] = useState(false)
  const reading = useMutation({
    mutationFn: async (file: File) => {
      const archive = new Uint8Array(await file.arrayBuffer())
      // An empty file would select the built-in modules.
      const { modules } = await rpc(Modules.method.list, {
        archive: archive.length ? archive : new Uint8Array(1),
      })
      return { archive, module: modules[0] }
    },
    onMutate: () => setTrusted(false),
  })
  const { archive, module } = reading.data ?? {}
  return {
    reading,
    module,
    archive,
    isTrusted,
    setTrusted,
    options: module ? [`--key=${module.signer}`] : [],
    files: archive && { [ARCHIVE_FILE]: archive },
  }
}

export function ModuleUpload({ upload }: { upload: ReturnType<typeof useModuleUpload> }) {
  const { t } = useI18n()
  const { reading, module } = upload
  return (
    <>
      <div className="row wrap">
        <FileButton accept=".hasys" onChange={(file) => file && reading.mutate(file)}>
          {(props) => (
            <Button {...props} variant="default" size="compact-sm" loading={reading.isPending}>
              {t('new.uploadModule')}
            </Button>
          )}
        </FileButton>
        <span className="quiet small">
          {module ? `${module.name} ${module.version}` : t('new.uploadModuleHint')}
        </span>
      </div>
      {reading.error && (
        <p className="warn small" role="alert">
          {reading.error.message}
        </p>
      )}
      {module && (
        <Checkbox
          label={t('new.trustSigner', { fingerprint: module.signer })}
          description={t('new.trustSignerHint')}
          checked={upload.isTrusted}
          onChange={(event) => upload.setTrusted(event.currentTarget.checked)}
        />
      )}
    </>
  )
}
