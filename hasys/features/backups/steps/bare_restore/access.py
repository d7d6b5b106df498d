"""Give the other servers of a new cluster the access to the repository that this one has."""

from hasys.api.client import Client
from hasys.api.schema.node_steps import backup_setup_steps as steps
from hasys.api.schema.node_steps import backup_steps
from hasys.features.backups.steps.bare_restore.plan import Plan
from hasys.features.backups.steps.bare_restore.sources import GroupSource
from hasys.features.backups.workflow.data.access import copy_secrets, list_programs
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util.backup_secrets import DATABASE_PASSPHRASE, database_config, read_set
from hasys.workflows.group_settings import layout as layouts
from hasys.workflows.node_calls import CallError, call_step
from hasys.workflows.progress import ProgressCallback


async def share_repository(cluster: Client, plan: Plan, warn: ProgressCallback) -> None:
    """Only this node reads the backup, so another one's trouble with the repository does not delay the service."""
    (first, *others), repository, secrets = plan.nodes, plan.request.repository, plan.request.secrets
    for node in others:
        try:
            facts = await call_step(cluster, node, steps.inspect(repository, list_programs(repository), {}))
            await copy_secrets(cluster, secrets, first, [] if secrets in facts.secret_sets else [node])
            if facts.missing_programs:
                await call_step(cluster, node, steps.install(list(facts.missing_programs)))
            if not (await call_step(cluster, node, backup_steps.open_repository(repository, secrets, False))).id:
                raise Refused(msg("bare_restore.repository_absent", t"mount {repository} there"))
        except (CallError, Refused) as error:
            warn(msg("bare_restore.no_access", t"{node} cannot take backups yet: {error}"))


async def renew_credentials(cluster: Client, plan: Plan, source: GroupSource) -> None:
    """After a break-in, a bucket has other keys than those in the restored configuration of pgBackRest."""
    generated = database_config(plan.request.repository, source.name)
    saved = source.kit.index.groups[source.name].named_files.get(generated)
    # If restic's passphrase was changed, only the restored file has that of pgBackRest.
    if saved and read_set(plan.config.path, plan.request.secrets).get(DATABASE_PASSPHRASE, "") not in saved.text:
        return
    for spec in layouts.databases(source.objects).values():
        for node in plan.nodes if spec.backup.config == generated else ():
            await call_step(cluster, node, steps.prepare_database(plan.request.secrets, spec.cluster, generated))
