"""Restart this machine's processes after an upgrade while the groups keep serving.

The programs of the groups do not belong to any hasys process, so the store, the guard and the agent can be restarted
one after the other. Each restart waits until the whole cluster is healthy again. Members that are upgraded at the same
time take turns, based on the wall clock.
"""

import math
import os
import select
import shlex
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass, replace
from pathlib import Path

import hasys
from hasys.api.schema.max_supported_cluster_level import LEVEL
from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.guard import agent_restart
from hasys.guard.guard_restart_watchdog import BACK, READY
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import ConfigRefused, HasysError, Refused, TimedOut
from hasys.node import paths as node_paths
from hasys.node.installation import package_hook_files, unit_files, versions
from hasys.node.installation.systemd_unit_installer import node_unit_name, remove_service, render_units
from hasys.node.membership.machine_verification import filter_local_addresses
from hasys.node.process_entry import hasys_command
from hasys.node.supervision.process_specs import member_roles
from hasys.util import commands, grpc_event_loop, systemd
from hasys.util.files import exclusive_lock
from hasys.util.installation import find_home, is_own_python
from hasys.util.role_lock import ProcessIdentity, RoleLock
from hasys.util.waiting import Attempts
from hasys.v1 import api_pb2 as api
from hasys.workflows.progress import ProgressCallback, ignore_progress
lazy from hasys.api.client import Client, from_node_config
lazy from hasys.api.schema.protobuf_time_conversion import timing_of

TURN_SECONDS = 15.0
"""The length of the time slot in which one member may begin a restart. The next member's turn follows."""
TURN_MARGIN_SECONDS = 4.0
"""A restart begins only if this much of the turn remains. All processes of a member fit into one turn."""
HEALTH_TIMEOUT_SECONDS = 120.0
"""Time limit for the cluster to become healthy before each step."""
_MAX_START_FRACTION = 0.3
"""The fraction of the lease TTL that importing the guard may take on a node that holds groups.

systemd needs about as long again, and the lease was last renewed some time earlier. A guard that is away for longer
loses its groups.
"""
_LOAD_TIMEOUT_SECONDS = 300.0
_START_SAMPLES = 3
_POLL_SECONDS = 1.0
_REQUIRED_HEALTHY_CHECKS = 2
"""The number of consecutive healthy checks. The first may run before the cluster has noticed the previous step."""
_REQUEST_TIMEOUT_SECONDS = 3.0
_IMPORT_CHECK_SCRIPT = (
    "import hasys.store.main, hasys.guard.main, hasys.reconciler.main; hasys.reconciler.kind_loader.import_all_kinds()"
)
"""Imports what the processes need to start. It runs before anything is stopped, which also warms the page cache."""
_GUARD_IMPORT_SCRIPT = (
    "import sys; sys.argv[1:] = ['guard', 'run']; import hasys.__main__, hasys.node.process_entry, hasys.guard.main"
)
"""Performs the imports that a guard does at startup."""


@dataclass(frozen=True, slots=True)
class InstalledMember:
    """A cluster member whose systemd units run this installation of hasys."""

    config: NodeConfig
    command_files_unit: str = ""
    """The content of the member's unit for command files, or "" if it has none."""


def restart_member_after_upgrade(
    member: InstalledMember,
    unit_dir: Path,
    on_progress: ProgressCallback,
    on_warning: ProgressCallback,
    *,
    needed: bool,
    dry_run: bool,
) -> Sequence[str]:
    """Restart a member's hasys processes so that they run the installed version, while its groups keep serving.

    Return the roles that were restarted or, with ``dry_run``, would be.

    With ``needed``, only the processes that are older than the installed files are restarted.
    """
    busy_message = msg(
        "renew.already_running",
        "another 'hasys renew' is restarting {node}, for example after a package installation; wait for it to finish",
        node=member.config.name,
    )
    with exclusive_lock(member.config.path, busy_message):  # Two guard restarts in a row would cost the lease.
        roles: Sequence[str] = _roles_running_old_code(member.config) if needed else member_roles(member.config)
        if dry_run:
            for role in roles:
                on_progress(
                    msg("renew.would_restart", "{node}: {role} would be restarted", node=member.config.name, role=role)
                )
        elif not roles:
            on_progress(msg("renew.up_to_date", "{node} already runs the installed version", node=member.config.name))
        else:
            roles = _restart_member(member, unit_dir, roles, on_progress, on_warning)
    return roles


def _roles_running_old_code(config: NodeConfig) -> Sequence[str]:
    """Return the running roles whose process is older than the installed files."""
    holders = {role: RoleLock(config.run_dir, role).holder() for role in member_roles(config)}
    return [role for role, holder in holders.items() if holder is not None and is_older_than_installation(holder)]


def is_older_than_installation(process: ProcessIdentity) -> bool:
    """Return whether a process started before the files of hasys were installed.

    Without a directory for each version, the result may be wrong if the wall clock has been changed since then.
    """
    if find_home():
        return not versions.runs_this_version(process.pid)
    changed_at = max(file.stat().st_ctime for file in Path(hasys.__file__).parent.rglob("*.py"))
    installed_at = time.clock_gettime(time.CLOCK_BOOTTIME) - (time.time() - changed_at)
    return process.start_time / os.sysconf("SC_CLK_TCK") < installed_at


def switch_virtual_environment(configs: Iterable[NodeConfig], on_progress: ProgressCallback) -> None:
    """Make this version the current one of an installation by pip. The packages switch their own.

    Raises ``Refused`` if the version cannot start, or is too old for the cluster of one of these members.
    """
    home, version = find_home(), Path(sys.prefix)
    if home is None or sys.prefix == sys.base_prefix or versions.find_current(home) == version:
        return
    for config in configs:
        check_level_supported(LEVEL, config)
    verify_installation()
    os.sync()  # pip does not, and after a power loss the launcher must not start an incomplete directory.
    versions.activate(version)
    on_progress(msg("renew.switched", t"{home} now starts {version}"))


def find_installed_members(unit_dir: Path, on_skipped: ProgressCallback = ignore_progress) -> list[InstalledMember]:
    """Return every member whose units, as written by ``hasys install``, run this installation."""
    members: dict[Path, InstalledMember] = {}
    for unit in sorted(unit_dir.glob("hasys-*.service")):
        argv = _parse_exec_start(unit.read_text("utf-8"))
        if "--config" in argv and is_own_python(argv[0]):
            path = Path(argv[argv.index("--config") + 1])
            if path not in members:
                try:
                    members[path] = InstalledMember(load(path))
                except ConfigRefused as error:
                    on_skipped(msg("renew.unit_skipped", "skipped {unit}: {error}", unit=unit.name, error=error))
    return [
        replace(member, command_files_unit=read_command_files_unit(member.config, unit_dir))
        for member in members.values()
    ]


def configs_of_other_installations(unit_dir: Path) -> list[str]:
    """Return the node.yaml path of every member that another installation of hasys runs."""
    commands = [_parse_exec_start(unit.read_text("utf-8")) for unit in unit_dir.glob("hasys-*.service")]
    return sorted({argv[argv.index("--config") + 1] for argv in commands if "--config" in argv[:-1]})


def configs_without_service(unit_dir: Path) -> list[Path]:
    """Return the node.yaml path of every member on this machine that is not running and has no units.

    This happens when the package was removed and then installed again.
    """
    paths = []
    for path in sorted(node_paths.CLUSTERS_DIR.glob("*/*/node.yaml")):
        with suppress(ConfigRefused):  # Reported when the file is actually used.
            config = load(path)
            is_running = any(RoleLock(config.run_dir, role).is_held() for role in member_roles(config))
            if (
                not is_running
                and not (unit_dir / node_unit_name(config)).exists()
                and filter_local_addresses(config.me.addresses)
            ):
                paths.append(path)
    return paths


def remove_all_services(unit_dir: Path, members: Sequence[InstalledMember], on_progress: ProgressCallback) -> None:
    """Stop every node that runs this installation and remove its units, before the program is uninstalled.

    ``members`` is the result of :func:`find_installed_members`. Each node hands over its groups first. Raises
    ``Refused`` or ``TimedOut``, in which case the remaining nodes keep running.
    """
    for member in members:
        remove_service(member.config, on_progress, unit_dir)
    for unit in sorted(unit_dir.glob("hasys-*.service"), key=lambda path: len(path.name)):  # The main unit comes first.
        if unit_files.runs_this_installation(unit):  # Its node.yaml is gone.
            if systemd.is_running():
                systemd.stop_and_disable(unit.name, [unit.name], systemd.TIMEOUT_SECONDS)
            unit.unlink()


def _parse_exec_start(unit_text: str) -> list[str]:
    line = next((line for line in unit_text.splitlines() if line.startswith("ExecStart=")), "ExecStart=")
    return shlex.split(line.removeprefix("ExecStart=").replace("%%", "%"))


def read_command_files_unit(config: NodeConfig, unit_dir: Path) -> str:
    unit = unit_dir / f"hasys-{config.instance}-command-files.service"
    return unit.read_text("utf-8") if unit.exists() else ""


def _restart_member(
    member: InstalledMember,
    unit_dir: Path,
    roles: Sequence[str],
    on_progress: ProgressCallback,
    on_warning: ProgressCallback,
) -> Sequence[str]:
    """Rewrite a member's units and restart its roles. Return the restarted roles: none if the node is not running."""
    config, unit_texts = member.config, render_units(member.config, member.command_files_unit)
    unit_files.write_units(unit_texts, unit_dir, config.path.parent, on_warning)
    package_hook_files.install(config, unit_dir, on_warning)
    if systemd.is_running():
        systemd.reload()
    if not systemd.is_active(node_unit_name(config)):
        on_progress(
            msg(
                "renew.not_running",
                "{node} is not running; it will use the installed version when it starts",
                node=config.name,
            )
        )
        return []
    verify_installation()
    preconditions = RestartPreconditions(config, on_progress=on_progress)
    for role in roles:
        if member.command_files_unit and role == roles[-1]:  # After the last role, a repeated upgrade does nothing.
            systemd.restart(f"hasys-{config.instance}-command-files.service")
        preconditions.wait(role)
        restart_role(config, role)
        on_progress(msg("renew.restarted", "{node}: {role} restarted", node=config.name, role=role))
    return roles


def restart_role(config: NodeConfig, role: str) -> None:
    """Restart the process of a role, ensuring that the node's groups never outlive their lease meanwhile.

    In a two-node cluster the guard needs no stand-in, because the other node does not take over that quickly.
    """
    if role == "agent":
        agent_restart.announce(config.run_dir)
    with _fallback_fencing_process(config) if role == "guard" and not config.policy else nullcontext():
        systemd.restart(f"hasys-{config.instance}-{role}.service")


@contextmanager
def _fallback_fencing_process(config: NodeConfig) -> Iterator[None]:
    """Run a process that fences this node's groups if no guard is back before the lease expires.

    Other nodes may start the groups from that moment on.
    """
    command = hasys_command(config, "guard", "stand-in")
    # The stand-in must outlive a failure of this process.
    process = subprocess.Popen(  # noqa: TID251
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True
    )
    assert process.stdout is not None
    has_replied = select.select([process.stdout], [], [], _LOAD_TIMEOUT_SECONDS)[0]
    if not has_replied or process.stdout.readline().strip() != READY:
        process.kill()
        raise Refused(
            msg(
                "renew.stand_in_failed",
                "{node}: guard still runs the previous version because its stand-in process did not start",
                node=config.name,
            )
        )
    yield
    with suppress(subprocess.TimeoutExpired):
        process.communicate(BACK, _LOAD_TIMEOUT_SECONDS)  # After an error, it keeps watching for a while.


def verify_installation() -> None:
    """Raise ``Refused`` if the installed version cannot be imported."""
    result = commands.run(
        [sys.executable, "-P", "-c", _IMPORT_CHECK_SCRIPT], timeout=_LOAD_TIMEOUT_SECONDS, check=False
    )
    if result.status:
        reason = (result.stderr.strip().splitlines() or [msg("renew.no_error_output", "no error output")])[-1]
        raise Refused(
            msg(
                "renew.installation_broken",
                "the installed version fails to start, so the current processes keep running: {output}",
                output=reason,
            )
        )


def _measure_guard_startup_time() -> float:
    """Return the worst of several measurements, in seconds, of how long the guard takes to load at its own priority."""
    durations = []
    for _ in range(_START_SAMPLES):
        started = time.monotonic()
        commands.run([sys.executable, "-P", "-c", _GUARD_IMPORT_SCRIPT], timeout=_LOAD_TIMEOUT_SECONDS, check=False)
        durations.append(time.monotonic() - started)
    return max(durations)


def _query_cluster[Result](config: NodeConfig, query: Callable[[Client], Awaitable[Result]]) -> Result:
    """Run ``query`` with a client that has the member's settings and a short timeout, and return its result."""

    async def connect_and_run() -> Result:
        async with Client(replace(from_node_config(config), patience=_REQUEST_TIMEOUT_SECONDS)) as client:
            return await query(client)

    return grpc_event_loop.run(connect_and_run())


def _fetch_status(config: NodeConfig) -> api.StatusResponse:
    return _query_cluster(config, lambda client: client.status())


def fetch_members(config: NodeConfig) -> Sequence[api.MemberView]:
    """Return the members as the leader sees them, or none if the cluster has no leader."""
    try:
        return _query_cluster(config, lambda client: client.members()).members
    except HasysError:
        return ()


def _fetch_lease_ttl(config: NodeConfig, cluster: str) -> float:
    """Return the lease TTL from the ``Cluster`` object. node.yaml has only the value that the cluster began with."""
    return timing_of(_query_cluster(config, lambda client: client.get("Cluster", cluster)).cluster.spec).ttl


class RestartPreconditions:
    """Decides, before each step, whether a member's cluster can tolerate the restart of a process."""

    def __init__(
        self,
        config: NodeConfig,
        fetch_status: Callable[[NodeConfig], api.StatusResponse] = _fetch_status,
        clock: Callable[[], float] = time.time,
        measure_start: Callable[[], float] = _measure_guard_startup_time,
        fetch_ttl: Callable[[NodeConfig, str], float] = _fetch_lease_ttl,
        on_progress: ProgressCallback = ignore_progress,
    ) -> None:
        self._config, self._fetch_status, self._clock, self._measure_start = config, fetch_status, clock, measure_start
        self._fetch_ttl, self._on_progress = fetch_ttl, on_progress
        self._redundant: frozenset[str] = frozenset()
        """The groups that were redundant at any check so far. They must be redundant again before each step."""
        self._member_names: list[str] = []

    def wait(self, role: str) -> None:
        """Wait until the process of ``role`` may be restarted.

        Raises ``TimedOut`` naming the obstacle, or ``Refused`` if a restart would interrupt groups.
        """
        healthy_checks, first_obstacle = 0, ""
        for _ in Attempts(HEALTH_TIMEOUT_SECONDS, _POLL_SECONDS):
            obstacle = self._find_restart_blocker(role)
            healthy_checks = 0 if obstacle else healthy_checks + 1
            if healthy_checks >= _REQUIRED_HEALTHY_CHECKS and not seconds_until_restart_slot(
                self._member_names, self._config.name, self._clock()
            ):
                return
            if obstacle and not first_obstacle:
                self._on_progress(
                    msg(
                        "renew.waiting",
                        "{node}: waiting to restart {role}: {reason}",
                        node=self._config.name,
                        role=role,
                        reason=obstacle,
                    )
                )
            first_obstacle = first_obstacle or obstacle
        raise TimedOut(
            msg(
                "renew.timed_out",
                "{node}: {role} still runs the previous version: {reason}; run 'hasys renew' when the "
                "cluster is healthy",
                node=self._config.name,
                role=role,
                reason=obstacle or first_obstacle or msg("renew.others_restarting", "other members are restarting"),
            )
        )

    def _find_restart_blocker(self, role: str) -> str:
        """Return the reason why the process of ``role`` must not be restarted now, or "" if it may be."""
        try:
            status = self._fetch_status(self._config)
        except HasysError as error:
            return str(error)
        name, unit = self._config.name, node_unit_name(self._config)
        serves = any(group.active == name for group in status.groups)
        if status.cluster.voters == 1 and serves:
            raise Refused(
                msg(
                    "renew.single_voter",
                    "{node} is the only voter, so a restart interrupts its groups; run 'systemctl restart "
                    "{unit}' at a convenient time",
                    node=name,
                    unit=unit,
                )
            )
        self._member_names = [node.name for node in status.nodes]
        problem = describe_degradation(status, self._redundant)
        self._redundant |= {group.name for group in status.groups if group.redundant or group.only_differences}
        if problem or not serves or role != "guard":
            return problem
        try:
            ttl = self._fetch_ttl(self._config, status.cluster.name)
        except HasysError as error:
            return str(error)
        if (load_time := self._measure_start()) > _MAX_START_FRACTION * ttl:
            return msg(
                "renew.guard_start_too_slow",
                "the guard needs {seconds:.2f} s to start, too long for the lease of {ttl:g} s (run 'hasys config "
                "set cluster {setting}', or 'systemctl restart {unit}', which moves the groups first)",
                seconds=load_time,
                ttl=ttl,
                setting=f"timing.ttl={math.ceil(2 * load_time / _MAX_START_FRACTION)}s",
                unit=unit,
            )
        return ""


def describe_degradation(status: api.StatusResponse, redundant: Collection[str]) -> str:
    """Describe what the cluster lacks: a majority, a member, or a Standby for one of the ``redundant`` groups."""
    if not status.cluster.quorum:
        return msg("renew.no_majority", "no majority")
    unready = [
        msg("renew.member_state", "{node} is {state}", node=node.name, state=node.state)
        for node in status.nodes
        if node.state not in ("Ready", "Drained")
    ]
    not_redundant = [
        msg("renew.group_not_redundant", "{group} is not redundant", group=group.name)
        for group in status.groups
        if group.name in redundant and not (group.redundant or group.only_differences or group.stopped)
    ]
    return join_texts(", ", unready + not_redundant)


def seconds_until_restart_slot(names: Sequence[str], name: str, now: float) -> float:
    """Return the seconds until it is this member's turn to restart a process after an upgrade, or 0 if it is now.

    Turns are derived from the wall clock, so the members need no coordination.
    """
    period = TURN_SECONDS * len(names)
    offset = (now - TURN_SECONDS * sorted(names).index(name)) % period
    return 0.0 if offset <= TURN_SECONDS - TURN_MARGIN_SECONDS else period - offset


def check_level_supported(level: int, config: NodeConfig) -> None:
    """Raise ``Refused`` if the cluster needs a higher level than ``level``, the one that an older version supports.

    An unreachable cluster does not block the downgrade, because the older store exits by itself when it reads a higher
    level.
    """
    try:
        (cluster_object,) = _query_cluster(config, lambda client: client.list("Cluster", stale=True)).objects
    except HasysError:
        return
    needed = cluster_object.cluster.status.level
    if needed > level:
        raise Refused(
            msg(
                "renew.level_unsupported",
                "{node}: cluster {cluster} requires level {needed}, but that version supports only level "
                "{level} and could not open the data on this machine",
                node=config.name,
                cluster=config.cluster,
                needed=needed,
                level=level,
            )
        )
