"""Pause, stop, start and resume Pacemaker without touching its resources.

In cluster-wide maintenance mode, Pacemaker starts, stops, monitors and fences nothing, and a shutdown leaves the
resources running. The mode is in the CIB on every node's disk from the first step to the last, so a Pacemaker that
starts unexpectedly is passive too. The maintenance mode of a single node would not do, because a restart of Pacemaker
on that node makes the cluster start the node's resources elsewhere.

The mode is set together with a marker. hasys ends only a maintenance mode that has the marker, and never the user's.
"""

from collections.abc import Callable, Collection
from pathlib import Path

from hasys.api.schema.adoption_records import Step
from hasys.features.migration.adoption import units
from hasys.features.migration.adoption.pacemaker.cib import Cib, ClusterStatus
from hasys.features.migration.adoption.pacemaker.inspection import PACEMAKER_UNIT, inspect_cluster, translate_cib
from hasys.features.migration.adoption.pacemaker.settings import Settings
from hasys.features.migration.adoption.pacemaker.tools import CIB_FILE, PacemakerTools
from hasys.features.migration.adoption.product import AdoptionPlan, Inspection, Product
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util import systemd
from hasys.util.files import replace_file
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb

POLL_SECONDS = 0.5
WAIT_SECONDS = 120.0
"""The limit of each wait. A Pacemaker that has just started waits 20 s for a DC by default before it probes."""
_UNIT_OVERRIDE = "[Unit]\nBefore=pacemaker.service pacemaker_remote.service\n\n[Service]\nRestart=no\n"


class Pacemaker(Product):
    """Pacemaker 2 on Corosync, both run by systemd."""

    title = "Pacemaker"

    def __init__(self, tools: PacemakerTools | None = None) -> None:
        self._tools = tools or PacemakerTools()

    def inspect(self, inspection: Inspection) -> AdoptionPlan:
        return inspect_cluster(inspection, self._tools)

    def pause(self, step: Step) -> None:
        settings, cib = Settings.decode(step.settings), self._tools.read_cib()
        if not cib.has_marker and not cib.is_in_maintenance:
            self._tools.enter_maintenance(cib)
        cib = self._tools.read_cib()
        if not cib.has_marker or cib.digest() != settings.digest:
            raise Refused(
                msg(
                    "pacemaker_adoption.configuration_changed",
                    "Pacemaker's configuration has changed since the plan was made; run the command again",
                )
            )
        # An action that began before the pause runs to its end. The loss of a node ends the wait, because the service
        # may be down until the rollback.
        _wait(lambda: "" if self._explain_unready(settings) else self._explain_busy())
        if reason := self._explain_unready(settings) or _explain_difference(self._tools.read_status(), step, settings):
            raise Refused(reason)
        for path, values in translate_cib(cib, settings.names).secrets.items():
            _write_secret_file(Path(path), values)
        _wait(self._explain_unsaved)  # Pacemaker writes the file after it has acknowledged the change.

    def stop(self, step: Step) -> None:
        stack = Settings.decode(step.settings).units[step.node]
        if units.is_active(PACEMAKER_UNIT) and not (cib := self._tools.read_cib()).is_in_maintenance:
            self._tools.enter_maintenance(cib)  # Otherwise the shutdown would stop the service.
        _set_unit_overrides(step, ())
        for unit in stack:
            units.block(unit, "pacemaker", runs_stop_commands=True)
        for unit in reversed(stack):
            systemd.control("stop", "--", unit, timeout=WAIT_SECONDS)

    def start(self, step: Step) -> None:
        settings = Settings.decode(step.settings)
        if unsaved := self._explain_unsaved():
            raise Refused(unsaved)
        self._start_stack(step, settings)
        _wait(lambda: self._explain_unready(settings) or self._explain_busy())
        self._correct_view(step, settings)
        _wait(lambda: self._restore_attributes(step, settings))
        _wait(lambda: self._explain_unready(settings) or self._explain_busy())
        if difference := _explain_difference(self._tools.read_status(), step, settings):
            raise Refused(difference)
        if disruption := self._explain_disruption(self._tools.read_cib(), step, settings):
            raise Refused(disruption)

    def resume(self, step: Step) -> None:
        settings = Settings.decode(step.settings)
        if not units.is_active(PACEMAKER_UNIT):  # The node has rebooted, and does not start Pacemaker at boot.
            if not self._tools.read_saved_cib().has_marker:
                return
            self._start_stack(step, settings)
        # A node that has just started has an outdated CIB until it joins the others, which may have resumed already.
        _wait(lambda: self._explain_no_quorum() if self._tools.read_cib().has_marker else "")
        _set_unit_overrides(step, step.held_groups)
        if (cib := self._tools.read_cib()).has_marker:
            if cib.is_in_maintenance and not cib.has_fencing:
                self._require_holders_online(step, settings)
            self._correct_view(step, settings)
            self._tools.leave_maintenance(settings.maintenance)

    def _require_holders_online(self, step: Step, settings: Settings) -> None:
        """Raise ``Refused`` if a holder may be cut off. Its Pacemaker is paused, and would not stop the service."""
        status = self._tools.read_status()
        if offline := sorted(name for name in _holders(step, settings).values() if not _is_online(status, name)):
            raise Refused(
                msg(
                    "pacemaker_adoption.holder_unreachable",
                    "{node} is offline and may still run the service, and Pacemaker has no fencing; if that node is "
                    "powered off, run 'crm_attribute --name maintenance-mode --delete'",
                    node=offline[0],
                )
            )

    def _start_stack(self, step: Step, settings: Settings) -> None:
        stack = settings.units[step.node]
        for unit in stack:
            units.unblock(unit)
        systemd.control("reset-failed", "--", *stack, check=False)  # This resets the start limits.
        systemd.control("start", "--", *stack, timeout=WAIT_SECONDS)

    def _explain_unsaved(self) -> str:
        if self._tools.read_saved_cib().is_in_maintenance:
            return ""
        return msg(
            "pacemaker_adoption.not_saved",
            "{path} lacks the maintenance mode, so Pacemaker would manage the service as soon as it starts",
            path=CIB_FILE,
        )

    def _explain_no_quorum(self) -> str:
        """Return why Pacemaker would stop the service for lack of quorum, or "" if it would not."""
        if self._tools.read_status().has_quorum or self._tools.read_cib().get_property("no-quorum-policy") == "ignore":
            return ""
        return msg("pacemaker_adoption.no_quorum", "Pacemaker has no quorum; start it on the other nodes")

    def _explain_unready(self, settings: Settings) -> str:
        """Return what is amiss, or "" if Pacemaker has all its nodes and quorum, and manages nothing."""
        status = self._tools.read_status()
        if offline := [name for name in settings.names.values() if not _is_online(status, name)]:
            return msg(
                "pacemaker_adoption.nodes_offline", "Pacemaker is not online on {nodes}", nodes=", ".join(offline)
            )
        if managed := [resource.id for resource in status.resources if resource.is_managed]:
            return msg(
                "pacemaker_adoption.still_managed",
                "Pacemaker still manages {resource} despite the maintenance mode",
                resource=managed[0],
            )
        return self._explain_no_quorum()

    def _explain_busy(self) -> str:
        # The DC is also idle in the moment before it notices new work, so the scheduler is consulted as well.
        tools = self._tools
        if tools.is_idle(tools.read_status().coordinator) and not tools.plan_actions(tools.read_cib()):
            return ""
        return msg("pacemaker_adoption.busy", "Pacemaker has actions in progress; see 'crm_mon -1'")

    def _correct_view(self, step: Step, settings: Settings) -> None:
        """Have Pacemaker probe again for the resources that it does not see on their holder.

        A paused Pacemaker does not notice that hasys moves a group. It would recover the group on the former node.
        """
        status = self._tools.read_status()
        stale = [
            resource
            for resource, holder in _holders(step, settings).items()
            if _is_online(status, holder) and status.nodes_of(resource) != [holder]
        ]
        for resource in stale:
            self._tools.probe_again(resource)
        if stale:
            _wait(self._explain_busy)

    def _restore_attributes(self, step: Step, settings: Settings) -> str:
        """Set the node attributes that the shutdown erased, and return a message while any node still lacks one.

        The monitors that maintain them do not run in maintenance mode. A rule such as ``not_defined pingd`` would
        otherwise stop the service in the first transition.
        """
        current = self._tools.read_cib().rule_attributes()
        missing = [
            (node, name, value)
            for node, attributes in settings.attributes.items()
            for name, value in attributes.items()
            if name not in current.get(node, {})
        ]
        for node, name, value in missing:
            if node == settings.names[step.node]:
                self._tools.set_transient_attribute(name, value)
        if not missing:
            return ""
        node, name, _ = missing[0]
        return msg("pacemaker_adoption.attribute_missing", t"{node} lacks the attribute {name}")

    def _explain_disruption(self, cib: Cib, step: Step, settings: Settings) -> str:
        """Return how Pacemaker would interrupt the service after the maintenance mode, or "" if it would not."""
        actions = [
            action
            for action in self._tools.plan_actions(cib.without_maintenance())
            if action.resource in settings.groups and action.operation not in ("monitor", "cancel", "notify")
        ]
        members = {name: member for member, name in settings.names.items()}
        for action in actions:
            group, target = settings.groups[action.resource], members.get(action.node, action.node)
            if action.operation in ("start", "migrate_from") and target != step.holders.get(group):
                return msg(
                    "pacemaker_adoption.would_move",
                    "Pacemaker's constraints would move {resource} to {node} at once; run 'hasys switchover {group} "
                    "--to {node}' first",
                    resource=action.resource,
                    node=target,
                    group=group,
                )
        if not actions:
            return ""
        return msg(
            "pacemaker_adoption.would_interrupt",
            "Pacemaker would run the action {action} of {resource} on {node} at once, which interrupts the service",
            action=actions[0].operation,
            resource=actions[0].resource,
            node=actions[0].node,
        )


def _wait(explain: Callable[[], str]) -> None:
    """Wait until ``explain`` returns "". At the timeout, raise ``Refused`` with its last result or error."""
    for _ in Attempts(WAIT_SECONDS, POLL_SECONDS):
        try:
            if not (reason := explain()):
                return
            error = Refused(reason)
        except Refused as failure:  # Pacemaker's tools fail while its daemons start or elect a DC.
            error = failure
    raise error


def _is_online(status: ClusterStatus, name: str) -> bool:
    return name in status.nodes and status.nodes[name].is_online


def _holders(step: Step, settings: Settings) -> dict[str, str]:
    """Return Pacemaker's name for the node on which each adopted resource should be running."""
    holders = {resource: step.holders.get(group, "") for resource, group in settings.groups.items()}
    return {resource: settings.names.get(member, member) for resource, member in holders.items()}


def _explain_difference(status: ClusterStatus, step: Step, settings: Settings) -> str:
    """Return the first adopted resource that Pacemaker does not see healthy on exactly its holder, or ""."""
    failed = {resource.id for resource in status.resources if resource.has_failed}
    for resource, holder in _holders(step, settings).items():
        if resource in failed:
            return msg(
                "pacemaker_adoption.resource_failed",
                t"Pacemaker reports that {resource} has failed; see 'crm_mon -1' or Pacemaker's log",
            )
        if (nodes := status.nodes_of(resource)) != [holder]:
            return msg(
                "pacemaker_adoption.wrong_holder",
                "{resource} should run on {node} only, but Pacemaker finds it on: {nodes}",
                resource=resource,
                node=holder or "-",
                nodes=", ".join(nodes) or "-",
            )
    return ""


def _write_secret_file(path: Path, values: dict[str, str]) -> None:
    """Create a ``secretFile`` from the local CIB, so that no secret passes through the store."""
    lines = [f"{name}={value}" for name, value in values.items()]
    try:
        if not path.exists():
            path.parent.mkdir(parents=True, exist_ok=True)
            replace_file(path, "".join(f"{line}\n" for line in lines).encode())
        is_equal = set(lines) <= {line.strip() for line in path.read_text("utf-8", "replace").split("\n")}
    except OSError as error:
        raise Refused(f"{path}: {error.strerror}") from None
    if not is_equal:
        raise Refused(
            msg(
                "pacemaker_adoption.secret_differs",
                "{path} does not have the values of {names} that are in the CIB; correct or delete the file",
                path=path,
                names=", ".join(values),
            )
        )


def _set_unit_overrides(step: Step, groups: Collection[str]) -> None:
    """Give the units of ``groups`` the drop-in that Pacemaker writes when it starts one, and remove it from the others.

    Without it, systemd would restart a unit by itself, and stop it before Pacemaker at a shutdown. Under hasys, which
    has its own drop-in, it would count as a difference between the Active and the Standby.
    """
    files = {
        systemd.RUNTIME_DIR / f"{resource.spec.unit}.d" / "50-pacemaker.conf": group in groups
        for group, resources in step.resources.items()
        for resource in resources
        if isinstance(resource, pb.SystemdUnit)
    }
    try:
        for file, is_needed in files.items():
            if not is_needed:
                file.unlink(missing_ok=True)
            elif not file.exists():
                systemd.write_drop_in(file, _UNIT_OVERRIDE)
    except OSError as error:
        raise Refused(f"{error.filename}: {error.strerror}") from None
    if files:
        systemd.control("daemon-reload")
