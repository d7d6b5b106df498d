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
import { groupPath, NEW_GROUP } from '../../state/url'
import {
  type Answers,
  getActiveQuestions,
  ModuleQuestions,
  toSetOptions,
  useModules,
} from './ModuleQuestions'
import { getGroupNodes, SourceNodeField, StandbyNodesField } from './NodeFields'
import { NO_PROOF_CHOICE, ProofFields, toProofOptions } from './ProofFields'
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

/** Something that the user can protect: an application, or a service together with the units that it needs. */
interface Choice {
  label: string
  /** The proposed name of the group. */
  name: string
  units: string[]
  details: string[]
  /** A virtual machine keeps its own address, and has no parts to add or leave out. */
  isGuest?: boolean
}

interface Listing {
  services: RunningService[]
  applications?: { name: string; units: string[]; ports: string[] }[]
  guests?: { name: string }[]
}

const toChoice = (unit: string, details: string[] = []): Choice => ({
  label: unit,
  name: unit.replace(/\.service$/, ''),
  units: [unit],
  details,
})

/** Return the applications of several units, followed by each service and each guest. */
function listChoices({ services, applications = [], guests = [] }: Listing, guestLabel: string): Choice[] {
  const stacks = applications.filter(({ units }) => units.length > 1)
  return [
    ...stacks.map(({ name, units, ports }) => ({ label: units.join(', '), name, units, details: ports })),
    ...services.map(({ unit, description, ports }) => toChoice(unit, [description, ...ports])),
    ...guests.map(({ name }) => ({ ...toChoice(name, [guestLabel]), isGuest: true })),
  ]
}

/** Let the user pick an application or a service that runs on a node, and protect it with `hasys protect`. */
export function ProtectForm({ cluster }: { cluster: Cluster }) {
  const { t } = useI18n()
  const tasks = useTasks(cluster.id)
  const { administer } = usePermissions(cluster.id)
  const [source, setSource] = useState('')
  const [unit, setUnit] = useState('')
  const listing = useMutation({
    mutationFn: async (node: string): Promise<Choice[] | undefined> => {
      const title = t('protect.listTask', { node })
      const task = await tasks.query({ node, title, arguments: ['protect', '--list', '--output=json'] })
      return task.state === 'Succeeded' ? listChoices(JSON.parse(task.output), t('protect.guest')) : undefined
    },
  })
  const choice = listing.data?.find(({ label }) => label === unit) ?? toChoice(unit)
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
                {listing.data.map(({ label, details }) => (
                  <Radio key={label} value={label} label={label} description={details.join(' · ')} />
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
      {unit && <Protection key={`${source} ${choice.isGuest}`} {...{ cluster, source, choice }} />}
    </div>
  )
}

interface Adjustments {
  extraUnits: string[]
  added: string[]
  skipped: string[]
  answers: Answers
  usesDisk: boolean
  keepsSettings: boolean
  isForced: boolean
}

/** The parameters of a module that the form has already asked for. */
const GIVEN_PARAMETERS = ['address', 'unit', 'domain']

function Protection({ cluster, source, choice }: { cluster: Cluster; source: string; choice: Choice }) {
  const unit = choice.label
  const { t } = useI18n()
  const [, navigate] = useLocation()
  const names = useGroupNames(cluster, choice.name)
  const [proof, setProof] = useState(NO_PROOF_CHOICE)
  /** The units and jobs of the last proposal, which the user can leave out. */
  const [found, setFound] = useState<string[]>([])
  const [address, setAddress] = useState('')
  const [siteAddresses, setSiteAddresses] = useState<SiteAddresses>({})
  const [excluded, setExcluded] = useState<string[]>([])
  const [adjustments, setAdjustments] = useState<Adjustments>({
    extraUnits: [],
    added: [],
    skipped: [],
    answers: {},
    usesDisk: false,
    keepsSettings: false,
    isForced: false,
  })
  const adjust = (change: Partial<Adjustments>) => setAdjustments({ ...adjustments, ...change })
  const { extraUnits, added, skipped, answers, usesDisk, keepsSettings, isForced } = adjustments
  /** The first proposal for the service that has a module, whose parameters are the detected ones. */
  const [detected, setDetected] = useState<{ unit: string; module: string; parameters: Answers }>()
  const usesModule =
    detected?.unit === unit && !extraUnits.length && !added.length && !skipped.length && !usesDisk
  const module = useModules().find(({ name }) => usesModule && name === detected.module)
  const handleProposal = ({ objects, parameters, units = [], jobs = [] }: Proposal) => {
    setFound([...units, ...jobs].map((part) => part.name))
    const name = objects.find(({ kind }) => kind === 'Group')?.spec.module?.name
    if (!name || detected?.unit === unit) return
    setDetected({ unit, module: name, parameters })
    adjust({ answers: {} })
  }
  const nodes = getGroupNodes(cluster, source, excluded)
  const owner = findAddressOwner(cluster, address, [names.name])
  const taskArguments = [
    ...[
      'protect',
      ...choice.units.filter((name) => !skipped.includes(name)),
      ...extraUnits,
      ...names.options,
    ],
    ...(address ? [`--address=${address}`] : []),
    ...toSiteOptions(cluster, nodes, siteAddresses),
    ...nodes.map((node) => `--node=${node}`),
    ...added.map((path) => `--path=${path}`),
    ...skipped.map((path) => `--skip=${path}`),
    ...(module && detected ? toSetOptions(module, detected.parameters, answers) : []),
    ...(usesDisk ? ['--no-module', '--set=data=disk'] : []),
    ...toProofOptions(proof),
    ...(keepsSettings ? ['--keep-settings'] : []),
    ...(isForced ? ['--force'] : []),
  ]
  const values = { ...detected?.parameters, ...answers }
  return (
    <>
      <Panel title={t('new.settings')}>
        <div className="stack">
          <NameFields names={names} />
          {!choice.isGuest && (
            <TextInput
              label={t('protect.address')}
              description={t('protect.addressHint')}
              placeholder="192.0.2.100"
              value={address}
              onChange={(event) => setAddress(event.currentTarget.value.trim())}
              error={owner && t('settings.addressTaken', { group: owner })}
              autoComplete="off"
            />
          )}
          <StandbyNodesField cluster={cluster} source={source} excluded={excluded} onChange={setExcluded} />
          {!choice.isGuest && (
            <SiteAddressFields
              cluster={cluster}
              nodes={nodes}
              addresses={siteAddresses}
              onChange={setSiteAddresses}
            />
          )}
          <details className={fieldClasses.more}>
            <summary>{t('protect.adjust')}</summary>
            <div className={fieldClasses.fields}>
              {!choice.isGuest && (
                <>
                  {' '}
                  <TagsInput
                    label={t('protect.part_unit')}
                    description={t('protect.partHint_unit')}
                    value={extraUnits}
                    onChange={(next) => adjust({ extraUnits: next })}
                    acceptValueOnBlur
                  />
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
                    data={found}
                    value={skipped}
                    onChange={(next) => adjust({ skipped: next })}
                    acceptValueOnBlur
                  />
                  <Switch
                    label={t('protect.disk')}
                    description={t('protect.diskHint')}
                    checked={usesDisk}
                    onChange={(event) => adjust({ usesDisk: event.currentTarget.checked })}
                  />
                </>
              )}
              {module && (
                <ModuleQuestions
                  questions={getActiveQuestions(module, values).filter(
                    ({ name }) => !GIVEN_PARAMETERS.includes(name),
                  )}
                  answers={values}
                  onAnswer={(name, answer) => adjust({ answers: { ...answers, [name]: answer } })}
                />
              )}
              <ProofFields choice={proof} onChange={setProof} />
              <Switch
                label={t('protect.keepSettings')}
                description={t('protect.keepSettingsHint')}
                checked={keepsSettings}
                onChange={(event) => adjust({ keepsSettings: event.currentTarget.checked })}
              />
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
          title: t('protect.task', { unit: choice.units.length > 1 ? choice.name : unit, node: source }),
          arguments: taskArguments,
        })}
        action={t('protect.start')}
        onProposal={handleProposal}
        onDone={() => navigate(groupPath(cluster.id, names.name), NEW_GROUP)}
      />
    </>
  )
}
