"""``hasys config`` for the cluster and for its members. A key of node.yaml that is set on the cluster goes to all."""

import math
import shlex
from collections.abc import Mapping
from dataclasses import replace

from hasys.api.client import Client
from hasys.api.schema.cluster_timing import explain_short_watchdog
from hasys.api.schema.kinds import wrap
from hasys.api.schema.node_steps import settings_steps
from hasys.api.schema.node_steps.settings_steps import SettingsReport
from hasys.api.schema.protobuf_time_conversion import parse_duration, seconds, timing_of
from hasys.cli.cluster_connection import run_with_client
from hasys.cli.cluster_context_selection import context_path
from hasys.cli.commands.config import cluster_settings
from hasys.cli.commands.config.cluster_settings import TARGET as CLUSTER
from hasys.cli.commands.config.dialog import ChangeOptions
from hasys.cli.output_translation import warn
from hasys.config import NodeConfig, editable_keys
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import HasysError, NotFound, Refused, Unavailable, Unknown
from hasys.model.setting_changes import Setting, SettingChange
from hasys.node.config_discovery import find_own_member
from hasys.portable import IS_WINDOWS
from hasys.util.role_lock import RoleLock
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.membership.policy_changes import wait_for_policy_change
from hasys.workflows.node_calls import call_step

Values = Mapping[str, str | None]
_REASON = "hasys config"


class _Members:
    """Reaches the members through the cluster. Root reaches this machine's member even without it."""

    def __init__(self) -> None:
        self._own = None if IS_WINDOWS else find_own_member(context_path())
        try:
            self.status, self.cluster = run_with_client(self._fetch)
        except Unavailable:
            if self._own is None:
                raise
            self.status, self.cluster = api.StatusResponse(), None
        self.roles = {node.name: node.role for node in self.status.nodes}
        if self._own is not None and not self.roles:
            self.roles = {member.name: member.role for member in self._own.members}

    @staticmethod
    async def _fetch(client: Client) -> tuple[api.StatusResponse, pb.Cluster | None]:
        status = await client.status()
        objects = (await client.list("Cluster", stale=not status.cluster.quorum)).objects
        return status, objects[0].cluster if objects else None

    def resolve(self, target: str) -> str:
        """Return the name of a member, or ``CLUSTER``, or "" if the target is neither."""
        kind, _, name = target.rpartition("/")
        if target != CLUSTER and kind.lower() in ("", "node", "nodes") and name in self.roles:
            return name
        # The cluster's own name needs its kind, because a group often has the same name.
        is_named = kind.lower() == CLUSTER and name in (CLUSTER, self.status.cluster.name)
        return CLUSTER if target == CLUSTER or is_named else ""

    def select(self, target: str) -> list[str]:
        if not (name := self.resolve(target)):
            raise NotFound(
                msg(
                    "cli_maintenance.unknown",
                    "no group or node is named {name}; 'hasys status' lists them",
                    name=target,
                )
            )
        return sorted(self.roles) if name == CLUSTER else [name]

    def is_reachable(self, name: str) -> bool:
        return self._state(name) in ("Ready", "Drained", "NotReady") or self._local_config(name) is not None

    def _state(self, name: str) -> str:
        return next((n.state for n in self.status.nodes if n.name == name and self.status.cluster.quorum), "")

    def _local_config(self, name: str) -> NodeConfig | None:
        """Return this machine's member if it is ``name``, and cannot take a step, which the history would record."""
        if (own := self._own) is None or own.name != name:
            return None
        runner = RoleLock(own.run_dir, "agent" if own.me.runs_groups else "store").recorded_holder()
        return None if runner is not None and self._state(name) in ("Ready", "Drained") else own

    def call(self, name: str, values: Values, *, dry_run: bool = True) -> SettingsReport:
        if (config := self._local_config(name)) is not None:
            from hasys.node.settings.change import change as change_locally  # It needs Linux.

            try:
                return change_locally(config, values, dry_run=dry_run)
            except (Refused, OSError) as error:
                raise Refused(concat(name, ": ", str(error))) from None
        if not self.is_reachable(name):
            raise Refused(
                msg("node_settings.unreachable", "{node} cannot be reached; run the command as root there", node=name)
            )
        call = (settings_steps.check if dry_run else settings_steps.change)(settings_steps.to_words(values))
        return run_with_client(lambda client: call_step(client, name, call, _REASON))


def is_target(target: str) -> bool:
    return target == CLUSTER or bool(_Members().resolve(target))


def show(target: str) -> list[Setting]:
    """Return the settings. For the cluster, a value that differs between the members names each of them."""
    members = _Members()
    names = members.select(target)
    if members.resolve(target) != CLUSTER:
        return list(members.call(names[0], {}).settings)
    by_key: dict[str, dict[str, Setting]] = {}
    problems: dict[str, None] = {}
    for name in names:
        try:
            for setting in members.call(name, {}).settings:
                by_key.setdefault(setting.key, {})[name] = setting
        except HasysError as error:
            problems[str(error)] = None
    for problem in problems:
        warn(problem)
    settings = cluster_settings.list_settings(members.cluster.spec) if members.cluster is not None else []
    for key, by_node in by_key.items():
        value = _summarize({name: setting.value for name, setting in by_node.items()})
        settings.append(Setting(key, value, all(setting.is_default for setting in by_node.values())))
    return settings


def _summarize(values: Mapping[str, str]) -> str:
    if len(distinct := set(values.values())) == 1:
        return distinct.pop()
    return "; ".join(f"{name}: {value or '-'}" for name, value in values.items())


def change(target: str, values: Values, options: ChangeOptions) -> None:
    """Validate the change everywhere, and then make it on one member after the other. None unsets a key."""
    shared = {key: text for key, text in values.items() if editable_keys.section_of(key) in cluster_settings.SECTIONS}
    local = {key: text for key, text in values.items() if key not in shared}
    for key in local:
        editable_keys.check_key(target, key, cluster_settings.KEYS)
    members = _Members()
    names, is_cluster = members.select(target), members.resolve(target) == CLUSTER
    if not is_cluster:
        _check_keys_of_member(names[0], members.roles[names[0]], shared, local)
    plan = run_with_client(lambda client: _plan_cluster(client, shared)) if shared else None
    requests = {
        name: {
            k: v for k, v in local.items() if members.roles[name] != "Witness" or editable_keys.applies_to_witness(k)
        }
        for name in names
    }
    planned, skipped = _plan_members(members, requests, is_cluster=is_cluster)
    if (cluster := plan.cluster if plan else members.cluster) is not None:
        _check_planned_watchdogs(members, planned, timing_of(cluster.spec).ttl)
    changes = [*(plan.changes if plan else ()), *_merge(planned, is_cluster=is_cluster)]
    new_values = {each.key: each.new for changed in planned.values() for each in changed}
    effects = [*(plan.effects if plan else ()), *_describe_effects(new_values)]
    is_risky = bool(plan and plan.effects) or new_values.get("autoRestart") == "false"
    is_confirmed = (changes or not skipped) and options.confirm(target, changes, effects, disruptive=is_risky)
    if is_confirmed:
        if plan is not None and plan.changes:
            run_with_client(lambda client: _apply_cluster(client, plan, options))
        if is_cluster:
            _change_members(members, {name: requests[name] for name in planned if planned[name]}, skipped, options)
        else:
            members.call(names[0], requests[names[0]], dry_run=False)
    if skipped:
        raise Refused(join_texts("\n", skipped))
    if is_confirmed:
        has_watchdog = members.status.cluster.quorum and "watchdog" in map(editable_keys.section_of, new_values)
        options.done(target, run_with_client(_check_watchdogs) if has_watchdog else ())


def _change_members(
    members: _Members, requests: Mapping[str, Values], skipped: list[str], options: ChangeOptions
) -> None:
    """Change one member after the other. An error names the members that remain.

    An Active refuses to change an armed watchdog. It comes last, so that its groups can move to a finished node.
    """
    actives = {group.active for group in members.status.groups}
    names = sorted(requests, key=lambda name: name in actives)
    for index, name in enumerate(names):
        try:
            members.call(name, requests[name], dry_run=False)
        except HasysError as error:
            advice = msg(
                "node_settings.incomplete",
                "the change is not complete on {names}; fix the cause, then repeat this command to complete it",
                names=", ".join(names[index:]),
            )
            text = join_texts("\n", (str(error), advice, *skipped))
            raise (Unknown if isinstance(error, Unknown) else Refused)(text) from None
        options.progress(msg("config.changed", "changed the settings of {target}", target=name))


def _check_planned_watchdogs(members: _Members, planned: Mapping[str, tuple[SettingChange, ...]], ttl: float) -> None:
    """Refuse a timeout that is too short. A node compares it only with the lease that the cluster was created with."""
    for name, changes in planned.items():
        if new := {each.key: each.new for each in changes if each.key in ("watchdog.mode", "watchdog.timeout")}:
            values = {setting.key: setting.value for setting in members.call(name, {}).settings} | new
            timeout = seconds(parse_duration(values["watchdog.timeout"]))
            if values["watchdog.mode"] != "off" and explain_short_watchdog(name, timeout, ttl):
                raise Refused(
                    msg(
                        "node_settings.watchdog_too_short",
                        "the watchdog of {node} needs a timeout of at least twice the lease, or a network "
                        "interruption could reset the node; set watchdog.timeout={seconds}s in the same command",
                        node=name,
                        seconds=math.ceil(2 * ttl),
                    )
                )


async def _check_watchdogs(client: Client) -> list[str]:
    """Only the status has the timeout that a driver has granted."""
    status = await client.status()
    return cluster_settings.describe_short_watchdogs(status, seconds(status.cluster.detection_time))


def _check_keys_of_member(name: str, role: str, shared: Values, local: Values) -> None:
    if shared:
        raise Refused(
            msg(
                "node_settings.cluster_wide",
                "all members share this setting; run: {command}",
                command=_format_command(CLUSTER, shared),
            )
        )
    for key in local:
        if role == "Witness" and not editable_keys.applies_to_witness(key):
            raise Refused(
                msg("node_settings.not_for_witness", "{node} is a witness, and has no {key}", node=name, key=key)
            )


def _format_command(target: str, values: Values) -> str:
    words = ["set", target, *settings_steps.to_words(values)] if any(values.values()) else ["unset", target, *values]
    return shlex.join(["hasys", "config", *words])


def _plan_members(
    members: _Members, requests: Mapping[str, Values], *, is_cluster: bool
) -> tuple[dict[str, tuple[SettingChange, ...]], list[str]]:
    """Return the changes of each member, and a message for each member that is down."""
    planned, skipped = {}, []
    for name, values in requests.items():
        if values and is_cluster and not members.is_reachable(name):
            skipped.append(
                msg(
                    "node_settings.skipped",
                    "{node} cannot be reached and keeps its settings; when it is back, run: {command}",
                    node=name,
                    command=_format_command(name, values),
                )
            )
        elif values:
            try:
                planned[name] = members.call(name, values).changes
            except Refused as error:
                if not is_cluster or members.roles[name] != "Witness":
                    raise
                # A shared witness and one on Windows accept no change, which must not keep it from the servers.
                warn(msg("node_settings.witness_skipped", "the witness keeps its settings: {error}", error=str(error)))
    return planned, skipped


def _merge(planned: Mapping[str, tuple[SettingChange, ...]], *, is_cluster: bool) -> list[SettingChange]:
    """Return each change once, with the names of its members."""
    nodes: dict[SettingChange, list[str]] = {}
    for name, changes in planned.items():
        for each in changes:
            nodes.setdefault(each, []).append(name)
    is_partial = {each: is_cluster and len(names) < len(planned) for each, names in nodes.items()}
    return [replace(c, key=f"{c.key} ({', '.join(names)})") if is_partial[c] else c for c, names in nodes.items()]


def _describe_effects(new_values: Mapping[str, str]) -> list[str]:
    effects = []
    if new_values.get("commonStart.command"):
        effects.append(msg("node_settings.at_next_boot", "the common start program first runs at the next boot"))
    if new_values.get("reboot") == "true":
        effects.append(
            msg(
                "node_settings.reboot_needs_group",
                "to use it for a group, run 'hasys config set GROUP failover.rebootFailedNode=true'",
            )
        )
    if new_values.get("autoRestart") == "false":
        effects.append(
            msg(
                "node_settings.no_auto_restart",
                "an agent that crashes or is fenced then stays down, and its node runs no group until root sets "
                "autoRestart=true there; use this only to investigate a fault",
            )
        )
    return effects


async def _plan_cluster(client: Client, values: Values) -> cluster_settings.ClusterChange:
    (stored,) = (await client.list("Cluster")).objects
    status = await client.status()
    plan = cluster_settings.plan_change(stored.cluster, status, values)
    await client.apply([wrap(plan.cluster)], dry_run=True)
    return plan


async def _apply_cluster(client: Client, plan: cluster_settings.ClusterChange, options: ChangeOptions) -> None:
    await client.apply([wrap(plan.cluster)])
    if plan.takes_steps:
        await wait_for_policy_change(client, options.timeout, options.progress)
