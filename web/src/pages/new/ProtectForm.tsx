import { Alert, Button, Loader, Radio, Switch, TagsInput, TextInput } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { useState } from 'react'
import { useLocation } from 'wouter'
import { Panel } from '../../components/Panel'
import fieldClasses from '../../form/Fields.module.css'
import { findAddressOwner } from '../../form/faults'
import { NameFields, useGroupNames } from '../../form/NameFields'
import { useI18n } from '../../i18n/format'
import { usePermissions } from '../../state/permissions'
import type { Cluster } from '../../state/snapshot'
import { useTasks } from '../../state/tasks'
import { groupPath } from '../../state/url'
import {
  type Answers,
  getActiveQuestions,
  ModuleQuestions,
  toSetOptions,
  useModules,
} from './ModuleQuestions'
import { getGroupNodes, SourceNodeField, StandbyNodesField } from './NodeFields'
import classes from './Proposal.module.css'
import { ProposalSteps } from './ProposalSteps'
import type { Proposal } from './proposal'
import { type SiteAddresses, SiteAddressFields, toSiteOptions } from './SiteAddressFields'

/** An entry of `hasys protect --list -o json`. */
interface RunningService {
  unit: string
  description: string
  ports: string[]
}

/** Let the user pick a service that runs on a node, and protect it with `hasys protect`. */
export function ProtectForm({ cluster }: { cluster: Cluster }) {
  const { t } = useI18n()
  const tasks = useTasks(cluster.id)
  const { administer } = usePermissions(cluster.id)
  const [source, setSource] = useState('')
  const [unit, setUnit] = useState('')
  const listing = useMutation({
    mutationFn: async (node: string): Promise<RunningService[] | undefined> => {
      const title = t('protect.listTask', { node })
      const task = await tasks.query({ node, title, arguments: ['protect', '--list', '--output=json'] })
      return task.state === 'Succeeded' ? JSON.parse(task.output).services : undefined
    },
  })
  const selectSource = (node: string) => {
    setSource(node)
    setUnit('')
    if (administer) listing.mutate(node)
    else listing.reset() // The list needs an approval, so it is requested only on demand.
  }
  return (
    <div className="stack">
      <Panel title={t('new.what')}>
        <div className="stack">
          <p className="small">{t('protect.intro')}</p>
          <SourceNodeField cluster={cluster} source={source} onChange={selectSource} />
          {listing.isPending && (
            <div className="row quiet small" role="status">
              <Loader size="xs" /> {t('protect.listing', { node: source })}
            </div>
          )}
          {listing.error && <Alert color="red">{listing.error.message}</Alert>}
          {listing.data?.length === 0 && <p className="warn">{t('protect.noServices', { node: source })}</p>}
          {!!listing.data?.length && (
            <Radio.Group label={t('protect.services', { node: source })} value={unit} onChange={setUnit}>
              <div className={classes.services}>
                {listing.data.map((service) => (
                  <Radio
                    key={service.unit}
                    value={service.unit}
                    label={service.unit}
                    description={[service.description, ...service.ports].join(' · ')}
                  />
                ))}
              </div>
            </Radio.Group>
          )}
          {source && !listing.isPending && !listing.data?.length && (
            <div className={fieldClasses.line}>
              <TextInput
                label={t('new.unitName')}
                placeholder="mariadb"
                value={unit}
                onChange={(event) => setUnit(event.currentTarget.value.trim())}
                autoComplete="off"
                spellCheck={false}
              />
              <Button variant="default" onClick={() => listing.mutate(source)}>
                {t(administer ? 'protect.list' : 'protect.listWithApproval')}
              </Button>
            </div>
          )}
        </div>
      </Panel>
      {unit && <Protection key={source} {...{ cluster, source, unit }} />}
    </div>
  )
}

interface Adjustments {
  added: string[]
  skipped: string[]
  answers: Answers
  isForced: boolean
}

/** The parameters of a module that the form has already asked for. */
const GIVEN_PARAMETERS = ['address', 'unit']

function Protection({ cluster, source, unit }: { cluster: Cluster; source: string; unit: string }) {
  const { t } = useI18n()
  const [, navigate] = useLocation()
  const names = useGroupNames(cluster, unit.replace(/\.service$/, ''))
  const [address, setAddress] = useState('')
  const [siteAddresses, setSiteAddresses] = useState<SiteAddresses>({})
  const [excluded, setExcluded] = useState<string[]>([])
  const [adjustments, setAdjustments] = useState<Adjustments>({
    added: [],
    skipped: [],
    answers: {},
    isForced: false,
  })
  const adjust = (change: Partial<Adjustments>) => setAdjustments({ ...adjustments, ...change })
  const { added, skipped, answers, isForced } = adjustments
  /** The first proposal for the service that has a module, whose parameters are the detected ones. */
  const [detected, setDetected] = useState<{ unit: string; module: string; parameters: Answers }>()
  const usesModule = detected?.unit === unit && !added.length && !skipped.length
  const module = useModules().find(({ name }) => usesModule && name === detected.module)
  const handleProposal = ({ objects, parameters }: Proposal) => {
    const name = objects.find(({ kind }) => kind === 'Group')?.spec.module?.name
    if (!name || detected?.unit === unit) return
    setDetected({ unit, module: name, parameters })
    adjust({ answers: {} })
  }
  const nodes = getGroupNodes(cluster, source, excluded)
  const owner = findAddressOwner(cluster, address, [names.name])
  const taskArguments = [
    ...['protect', unit, ...names.options],
    ...(address ? [`--address=${address}`] : []),
    ...toSiteOptions(cluster, nodes, siteAddresses),
    ...nodes.map((node) => `--node=${node}`),
    ...added.map((path) => `--path=${path}`),
    ...skipped.map((path) => `--skip=${path}`),
    ...(module && detected ? toSetOptions(module, detected.parameters, answers) : []),
    ...(isForced ? ['--force'] : []),
  ]
  const values = { ...detected?.parameters, ...answers }
  return (
    <>
      <Panel title={t('new.settings')}>
        <div className="stack">
          <NameFields names={names} />
          <TextInput
            label={t('protect.address')}
            description={t('protect.addressHint')}
            placeholder="192.0.2.100"
            value={address}
            onChange={(event) => setAddress(event.currentTarget.value.trim())}
            error={owner && t('settings.addressTaken', { group: owner })}
            autoComplete="off"
          />
          <StandbyNodesField cluster={cluster} source={source} excluded={excluded} onChange={setExcluded} />
          <SiteAddressFields
            cluster={cluster}
            nodes={nodes}
            addresses={siteAddresses}
            onChange={setSiteAddresses}
          />
          <details className={fieldClasses.more}>
            <summary>{t('protect.adjust')}</summary>
            <div className={fieldClasses.fields}>
              <TagsInput
                label={t('protect.added')}
                description={t('protect.addedHint')}
                placeholder="/srv/uploads"
                value={added}
                onChange={(next) => adjust({ added: next })}
                acceptValueOnBlur
              />
              <TagsInput
                label={t('protect.skipped')}
                description={t('protect.skippedHint')}
                value={skipped}
                onChange={(next) => adjust({ skipped: next })}
                acceptValueOnBlur
              />
              {module && (
                <ModuleQuestions
                  questions={getActiveQuestions(module, values).filter(
                    ({ name }) => !GIVEN_PARAMETERS.includes(name),
                  )}
                  answers={values}
                  onAnswer={(name, answer) => adjust({ answers: { ...answers, [name]: answer } })}
                />
              )}
              <Switch
                label={t('protect.force')}
                description={t('protect.forceHint')}
                checked={isForced}
                onChange={(event) => adjust({ isForced: event.currentTarget.checked })}
              />
            </div>
          </details>
        </div>
      </Panel>
      <ProposalSteps
        cluster={cluster}
        formKey={JSON.stringify(taskArguments)}
        isComplete={names.isValid && !owner}
        buildTask={async () => ({
          node: source,
          title: t('protect.task', { unit, node: source }),
          arguments: taskArguments,
        })}
        action={t('protect.start')}
        onProposal={handleProposal}
        onDone={() => navigate(groupPath(cluster.id, names.name))}
      />
    </>
  )
}
