"""Check whether a node that does not run an OCF resource could start it, and that it is not running there."""

import math
import re
import time

import anyio

from hasys.api.schema.kinds import resource_kind
from hasys.api.schema.kinds.ocf_resource import is_standard_agent
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import HasysError
from hasys.ocf.exit_codes import ExitCode, Severity, exit_reason, severity_of
from hasys.ocf.parameters import check_parameters
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.driver import PermanentError
from hasys.resources.kind_registration import PreflightContext
from hasys.resources.ocf.actions import ActionResult, ActionRunner
from hasys.resources.ocf.instance_record import InstanceRecord, encode_resource
from hasys.resources.ocf.leftovers import Leftovers
from hasys.resources.ocf.pending_stops import StopMarker, build_detached_paths
from hasys.v1 import objects_pb2 as pb

MAX_ACTION_SECONDS = 20.0
"""The limit on one action, because the checks of a node's groups run one after another."""
REVALIDATE_SECONDS = 300.0
"""The time for which a passed validation stays valid. The validation of a cloud agent calls the provider's API."""
_FILE_AGENTS = ("Dummy", "symlink")
"""The agents whose resource is a file. Others may report the state of the Active, or a start after the boot."""
_MISSING_COMMAND = re.compile(r"couldn't find command: (/usr/|/s?bin/|[^/\s]+$)", re.MULTILINE)
"""The message of the agents' shell library for a missing system program."""
_MISSING_ADDRESS = "Cannot assign requested address"


class StandbyProber:
    """Probes the OCF resources of the groups that run elsewhere. It stops only what a crash has left behind."""

    def __init__(
        self, node: str, base: Cgroup, records: RuntimeRecords, outputs: OutputFiles, leftovers: Leftovers
    ) -> None:
        self._leftovers = leftovers
        self._node, self._base, self._records, self._outputs = node, base, records, outputs
        self._valid_until: dict[bytes, float] = {}

    async def check(self, resource: pb.OcfResource, context: PreflightContext) -> str:
        """Return why the resource could not start here, or that it is running here, or ""."""
        group, name = resource.metadata.group, resource.metadata.name
        paths = build_detached_paths(self._node, group, name, "probe", self._base, self._records, self._outputs)
        runner = ActionRunner(resource, paths)
        try:
            metadata = await runner.load(needs_secrets=True)
            if problems := check_parameters(metadata, resource.spec.parameters, runner.secrets):
                return join_texts("; ", (problem.message for problem in problems))
            if resource.spec.promotable or self._is_managed_here(group, name):
                return ""
            problem = await self._run_checks(runner, context, can_validate=metadata.supports("validate-all"))
        except PermanentError as e:
            return str(e)
        except HasysError:
            return ""
        return "" if self._is_managed_here(group, name) else problem

    def _is_managed_here(self, group: str, name: str) -> bool:
        """Return whether hasys is starting or stopping the resource on this node, as it does during a move."""
        return self._records.read(group, name) is not None or StopMarker(self._records, group, name).exists()

    def _stop_leftover(self, resource: pb.OcfResource, probe: ActionResult) -> None:
        """Request the stop that a crash of this machine has prevented, if the resource has survived the reboot."""
        group, name = resource.metadata.group, resource.metadata.name
        is_leftover = probe.code is not None and self._leftovers.take(group, name)
        is_file = is_standard_agent(resource.spec.agent, _FILE_AGENTS)
        if is_leftover and is_file and probe.is_active and not self._is_managed_here(group, name):
            marker = StopMarker(self._records, group, name)
            marker.write(InstanceRecord(encode_resource(resource), time.monotonic(), is_started=True))
            marker.request_stop()

    async def _run_checks(self, runner: ActionRunner, context: PreflightContext, *, can_validate: bool) -> str:
        probe = await runner.probe(max_timeout=MAX_ACTION_SECONDS)
        self._stop_leftover(runner.resource, probe)
        if probe.is_active:
            return msg(
                "ocf.running_on_standby",
                "is running on this node, outside hasys; stop it here, and keep it from starting at boot",
            )
        if _is_certain_failure(probe, context):
            return probe.cause
        key, now = runner.resource.spec.SerializeToString(deterministic=True), anyio.current_time()
        if can_validate and now >= self._valid_until.get(key, -math.inf):
            validation = await runner.run("validate-all", check_level=10, max_timeout=MAX_ACTION_SECONDS)
            # Agents reject more here than in a start. That of nginx, for one, rejects its own default status URL.
            if validation.code != ExitCode.INVALID_PARAMETER and _is_certain_failure(validation, context):
                return validation.cause
            self._valid_until = {other: until for other, until in self._valid_until.items() if until > now}
            self._valid_until[key] = now + REVALIDATE_SECONDS
        return ""


def _is_certain_failure(result: ActionResult, context: PreflightContext) -> bool:
    """Return whether the result would be the same after the earlier resources of the group have started here."""
    if severity_of(result.code) is Severity.SOFT or result.code == ExitCode.UNIMPLEMENTED:
        return False
    if any(resource_kind(earlier).outlives_lease for earlier in context.earlier):  # That is more than an address.
        return _MISSING_COMMAND.search(result.output) is not None
    return not (context.earlier and _blames_address(result.output, context))


def _blames_address(output: str, context: PreflightContext) -> bool:
    """Return whether an agent misses an earlier address of the group, or a gateway that this address may reach."""
    addresses = {claims(item).get("address") for item in context.earlier if (claims := resource_kind(item).claims)}
    words = {word.strip(".:") for word in re.findall(r"[\w.:]+", exit_reason(output).lower())}
    return _MISSING_ADDRESS in output or not words.isdisjoint(addresses) or {"gateway", "unreachable"} <= words
