import { Select, Switch } from '@mantine/core'
import { useState } from 'react'
import { useLocation } from 'wouter'
import { rpc } from '../../api/client'
import { Panel } from '../../components/Panel'
import { findAddressOwner } from '../../form/faults'
import { splitCommand } from '../../form/manifests'
import { NameFields, useGroupNames } from '../../form/NameFields'
import { type Module, Modules } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import type { Cluster } from '../../state/snapshot'
import { groupPath, NEW_GROUP } from '../../state/url'
import {
  type Answers,
  GroupedQuestions,
  getActiveQuestions,
  useModules,
  useModuleText,
} from './ModuleQuestions'
import { ARCHIVE_FILE, ModuleUpload, useModuleUpload } from './ModuleUpload'
import { getGroupNodes, SourceNodeField, StandbyNodesField } from './NodeFields'
import { ProposalSteps } from './ProposalSteps'
import { type SiteAddresses, SiteAddressFields, toSiteOptions } from './SiteAddressFields'

/** Let the user pick or upload a module, and install it. */
export function ModuleForm({ cluster }: { cluster: Cluster }) {
  const { t } = useI18n()
  const localize = useModuleText()
  const modules = useModules()
  const upload = useModuleUpload()
  const [name, setName] = useState<string | null>(null)
  const module = upload.module ?? modules.find((candidate) => candidate.name === name)
  return (
    <div className="stack">
      <Panel title={t('new.module')}>
        <div className="stack">
          <Select
            aria-label={t('new.module')}
            placeholder={t('new.moduleNone')}
            data={modules.map((option) => ({ value: option.name, label: localize(option.title) }))}
            value={upload.module ? null : name}
            onChange={(next) => {
              setName(next)
              upload.reading.reset()
            }}
            searchable
          />
          <ModuleUpload upload={upload} />
          {module && localize(module.about) && <p className="small">{localize(module.about)}</p>}
        </div>
      </Panel>
      {module && (
        <Installation key={`${module.name} ${upload.reading.submittedAt}`} {...{ cluster, module, upload }} />
      )}
    </div>
  )
}

interface InstallationProps {
  cluster: Cluster
  module: Module
  upload: ReturnType<typeof useModuleUpload>
}

function Installation({ cluster, module, upload }: InstallationProps) {
  const { t } = useI18n()
  const [, navigate] = useLocation()
  const names = useGroupNames(cluster, module.name)
  const [source, setSource] = useState('')
  const [excluded, setExcluded] = useState<string[]>([])
  const [answers, setAnswers] = useState<Answers>({})
  const [faults, setFaults] = useState<Answers>({})
  const [siteAddresses, setSiteAddresses] = useState<SiteAddresses>({})
  const [keepsSettings, setKeepsSettings] = useState(false)
  const nodes = getGroupNodes(cluster, source, excluded)
  const questions = getActiveQuestions(module, answers)
  const options = [
    ...names.options,
    ...toSiteOptions(cluster, nodes, siteAddresses),
    ...upload.options,
    ...(keepsSettings ? ['--keep-settings'] : []),
  ]
  const buildTask = async () => {
    const given = Object.fromEntries(
      questions.map(({ name, found, default: fallback }) => [name, answers[name] ?? (found ? '' : fallback)]),
    )
    const made = await rpc(Modules.method.make, {
      module: module.name,
      archive: upload.archive,
      group: names.name,
      nodes,
      answers: given,
    })
    const found = { ...made.faults }
    for (const { name } of questions.filter(({ type }) => type === 'address')) {
      const owner = findAddressOwner(cluster, given[name] ?? '')
      if (owner) found[name] = t('settings.addressTaken', { group: owner })
    }
    setFaults(found)
    if (Object.keys(found).length) return undefined
    const command = splitCommand(made.command)
    return {
      node: source,
      title: t('new.installTask', { module: module.name, name: names.title }),
      arguments: [
        'protect',
        '--module',
        upload.archive ? ARCHIVE_FILE : module.name,
        ...command.slice(command.indexOf('--node')),
        ...options,
      ],
      files: upload.files,
    }
  }
  return (
    <>
      <Panel title={t('new.settings')}>
        <div className="stack">
          <NameFields names={names} />
          <SourceNodeField cluster={cluster} source={source} onChange={setSource} />
          <StandbyNodesField cluster={cluster} source={source} excluded={excluded} onChange={setExcluded} />
          <GroupedQuestions
            {...{ questions, answers, faults }}
            onAnswer={(question, answer) => {
              setAnswers({ ...answers, [question]: answer })
              setFaults({ ...faults, [question]: '' })
            }}
          />
          {source && (
            <SiteAddressFields
              cluster={cluster}
              nodes={nodes}
              addresses={siteAddresses}
              onChange={setSiteAddresses}
            />
          )}
          <Switch
            label={t('protect.keepSettings')}
            description={t('protect.keepSettingsHint')}
            checked={keepsSettings}
            onChange={(event) => setKeepsSettings(event.currentTarget.checked)}
          />
        </div>
      </Panel>
      <ProposalSteps
        cluster={cluster}
        formKey={JSON.stringify([nodes, answers, options, upload.isTrusted])}
        isComplete={source !== '' && names.isValid && (!upload.module || upload.isTrusted)}
        buildTask={buildTask}
        action={t('new.install')}
        onDone={() => navigate(groupPath(cluster.id, names.name), NEW_GROUP)}
      />
    </>
  )
}
