"""Show, change and reload the settings of all servers of a PostgreSQL database."""

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from hasys.api.schema.node_steps import postgresql_steps
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import Refused
from hasys.model.postgresql_settings import PendingRestart, Setting
from hasys.model.unsafe_postgresql_settings import find_warnings
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import call_step
from hasys.workflows.postgresql.lookup import Database, find_database

if TYPE_CHECKING:
    from hasys.api.client import Client

_RUNNING_STATES = ("Primary", "InStep", "Following")


class Servers:
    """The servers of one database, as the cluster's status showed them at one moment."""

    def __init__(self, cluster: Client, database: Database, view: api.DatabaseView) -> None:
        self.cluster, self.database, self.view = cluster, database, view
        self.group = database.group.metadata.name
        self.primary = next((replica.node for replica in view.replicas if replica.state == "Primary"), "")
        """The node of the running primary, or "" if there is none."""
        running = [replica for replica in view.replicas if replica.state in _RUNNING_STATES[1:]]
        self.standbys = [replica.node for replica in sorted(running, key=lambda replica: replica.state == "InStep")]
        """The nodes of the running standbys. Those on which commits wait come last."""

    @classmethod
    async def find(cls, cluster: Client, name: str) -> Servers:
        """Look up the database called ``name``. Raise ``NotFound`` or ``Refused``."""
        database = await find_database(cluster, name)
        metadata = database.resource.metadata
        resources = (
            resource for group in (await cluster.status(metadata.group)).groups for resource in group.resources
        )
        views = (r.database for r in resources if (r.kind, r.name) == ("PostgreSQL", metadata.name))
        return cls(cluster, database, next(views, api.DatabaseView()))

    def select(self, node: str) -> list[str]:
        """Return ``node``, or without one all running servers with the primary first. Raise ``Refused``."""
        nodes = [replica.node for replica in self.view.replicas]
        if node and node not in nodes:
            raise Refused(
                msg(
                    "placement.node_not_in_group",
                    "{node} is not a node of {group}; its nodes are {names}",
                    node=node,
                    group=self.group,
                    names=", ".join(nodes),
                )
            )
        if not node and not self.primary:
            raise Refused(
                msg(
                    "postgresql_settings.no_primary",
                    t"{self.group} has no running primary; see 'hasys status {self.group}'",
                )
            )
        if node and node not in (self.primary, *self.standbys):
            raise Refused(self._not_running_message(node))
        return [node] if node else [self.primary, *self.standbys]

    def select_for_repair(self, node: str) -> list[str]:
        """Return the nodes whose files must be changed directly, because the server that would do it is down."""
        if node:
            return [r.node for r in self.view.replicas if r.node == node and r.state not in _RUNNING_STATES]
        return [] if self.primary else [replica.node for replica in self.view.replicas]

    def report_skipped(self, report: Callable[[str], None]) -> None:
        for replica in self.view.replicas:
            if replica.state not in _RUNNING_STATES:
                report(
                    msg(
                        "postgresql_settings.skipped", "skipped: {cause}", cause=self._not_running_message(replica.node)
                    )
                )

    def _not_running_message(self, node: str) -> str:
        state = next(replica.state for replica in self.view.replicas if replica.node == node)
        return msg("postgresql_settings.not_running", t"the replica on {node} is {state}")

    async def reload(self, node: str) -> PendingRestart:
        return await call_step(self.cluster, node, postgresql_steps.reload(*self.database.key))


async def list_settings(servers: Servers, node: str) -> list[Setting]:
    """Return the settings of the server on ``node``."""
    settings: list[Setting] = []
    has_more = True
    while has_more:
        call = postgresql_steps.list_settings(*servers.database.key, after=settings[-1].name if settings else "")
        reply = await call_step(servers.cluster, node, call)
        page, has_more = reply
        settings += page
    return settings


async def change_settings(
    servers: Servers, changes: Mapping[str, str | None], node: str, report: Callable[[str], None]
) -> None:
    """Set or reset parameters on all servers, or on ``node`` alone, and reload them."""
    if stopped := servers.select_for_repair(node):
        await _repair_settings(servers, changes, stopped, report, node_only=bool(node))
        return
    target = servers.select(node)[0]
    if not node and not servers.database.resource.spec.shared_config:
        raise Refused(
            msg(
                "postgresql_settings.not_shared",
                "each server of {group} has its own configuration; run 'hasys postgresql config share {group}' first, "
                "or add --node",
                group=servers.group,
            )
        )
    call = postgresql_steps.change_settings(*servers.database.key, changes, node_only=bool(node))
    await call_step(servers.cluster, target, call)
    _report_unsafe_values(changes, report)
    await reload_servers(servers, node, report)


def _report_unsafe_values(changes: Mapping[str, str | None], report: Callable[[str], None]) -> None:
    for warning in find_warnings({name: value for name, value in changes.items() if value is not None}, ()):
        report(msg("cli_member.warning", "warning: {message}", message=warning))


async def _repair_settings(
    servers: Servers,
    changes: Mapping[str, str | None],
    nodes: list[str],
    report: Callable[[str], None],
    *,
    node_only: bool,
) -> None:
    """Change the files on each node, because any of them may become the primary."""
    call = postgresql_steps.repair_settings(*servers.database.key, changes, node_only=node_only)
    errors = {}
    for node in nodes:
        try:
            await call_step(servers.cluster, node, call)
        except Refused as e:
            errors[node] = str(e)
        else:
            report(msg("postgresql_settings.repaired", t"{node}: changed; applies at the next start"))
    if len(errors) == len(nodes):
        raise Refused(join_texts("; ", errors.values()))
    _report_unsafe_values(changes, report)
    for node, error in errors.items():
        report(
            msg(
                "postgresql_settings.not_repaired",
                "skipped: {cause}; repeat the command if the group starts on {node}",
                cause=error,
                node=node,
            )
        )
    if not servers.primary and not servers.database.group.status.assignment.stopped:
        report(
            msg(
                "postgresql_settings.retry_advice",
                t"to start a failed group without waiting for its next retry, run 'hasys retry {servers.group}'",
            )
        )


async def reload_servers(servers: Servers, node: str, report: Callable[[str], None]) -> None:
    """Reload all running servers, or the one on ``node``, and report what needs a restart.

    A standby that fails does not keep the others from being reloaded. Raise ``Refused`` afterwards.
    """
    errors, needs_restart = [], False
    for name in servers.select(node):
        try:
            pending = await servers.reload(name)
        except Refused as e:
            if name == servers.primary:
                raise
            errors.append(str(e))
            continue
        needs_restart |= bool(pending.names)
        line = msg("postgresql_settings.reloaded", "{node}: reloaded", node=name)
        if pending.names:
            line = msg(
                "postgresql_settings.reloaded_pending",
                "{node}: reloaded; pending restart: {names}",
                node=name,
                names=", ".join(pending.names),
            )
        report(line)
    if not node:
        servers.report_skipped(report)
    if errors:
        raise Refused(join_texts("; ", errors))
    if needs_restart:
        report(
            msg(
                "postgresql_settings.restart_advice",
                t"to apply these settings, run 'hasys postgresql restart {servers.group}'",
            )
        )


async def set_sharing(cluster: Client, name: str, *, is_shared: bool) -> None:
    """Turn the sharing of the configuration files on or off."""
    stored = (await find_database(cluster, name)).resource
    resource = pb.PostgreSQL(metadata=stored.metadata, spec=stored.spec)
    resource.metadata.resource_version = 0  # The reports of the replicas keep changing it.
    resource.spec.shared_config = is_shared
    await cluster.apply([pb.Object(postgresql=resource)])
