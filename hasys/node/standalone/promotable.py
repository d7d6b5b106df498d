"""Run Redis, MariaDB or MySQL as a lone primary through its resource agent. The functions block.

Other promotable agents keep their state in the attributes of a cluster manager, and cannot run without one.
"""

import asyncio
import shlex
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from hasys.api.schema.kinds.ocf_resource import instance_name, is_standard_agent
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused
from hasys.node.standalone.units import OCF_TIMEOUT_SECONDS, RESTART, command_line, shell
from hasys.ocf import agents
from hasys.ocf.environment import STATE_DIRECTORY, action_environment
from hasys.ocf.exit_codes import ExitCode
from hasys.ocf.secrets import read_secret_file
from hasys.resources.ocf_promotable import mysql, redis, term_note
from hasys.resources.ocf_promotable.commands import FEATURE_SET
from hasys.util.waiting import wait_until
from hasys.v1 import objects_pb2 as pb

_META = {"promotable": "true", "master_max": "1", "clone_max": "1", "notify": "true"}
_RELAY_LOG_SECONDS = 60.0
_MONITOR_SCRIPT = (
    'failures=0; while [ $failures -lt 3 ]; do sleep 2; "$0" monitor >/dev/null 2>&1; '
    f"case $? in {ExitCode.SUCCESS:d}|{ExitCode.RUNNING_PROMOTED:d}) failures=0;; "
    "*) failures=$((failures + 1));; esac; done"
)
"""The main process of the unit. The agents start the server through ``su``, which can move it out of the unit."""


def is_supported(spec: pb.OcfResourceSpec) -> bool:
    return spec.promotable and is_standard_agent(spec.agent, ("redis", "mariadb", "mysql"))


def _read_configured(spec: pb.OcfResourceSpec) -> dict[str, str]:
    return {**spec.parameters, **read_secret_file(spec.secret_file)}


def _read_parameters(spec: pb.OcfResourceSpec) -> dict[str, str]:
    defaults = {entry.name: entry.default for entry in agents.load_metadata(spec.agent).parameters if entry.default}
    return defaults | _read_configured(spec)


def render_service(resource: pb.OcfResource, node: str, variables: dict[str, str]) -> Sequence[str]:
    """Return the section ``[Service]`` of a unit that has started once it accepts writes. Extend ``variables``."""
    spec, agent = resource.spec, str(agents.agent_path(resource.spec.agent))
    parameters, configured = _read_parameters(spec), {**_read_configured(spec), "crm_feature_set": FEATURE_SET}
    extra = list[str]()
    if mysql.is_mysql(spec.agent):
        options = parameters.get("additional_parameters", ""), mysql.primary_start_options(spec.agent)
        configured["additional_parameters"] = " ".join(options).strip()
        extra = [f"ExecStartPost=-{shell(_render_end_of_waiting(parameters))}"]
    variables |= action_environment(
        spec.agent, instance_name(resource), configured, timeout=OCF_TIMEOUT_SECONDS,
        meta={**_META, "on_node": node}, command_directory=Path("/nonexistent"),
    )  # fmt: skip
    pid_file = STATE_DIRECTORY / f"standalone-{resource.metadata.uid}.pid"
    start = f'"$0" start && "$0" promote || exit; ({_MONITOR_SCRIPT}) & echo $! >"$1"'
    return (
        "Type=forking", f"PIDFile={pid_file}", "KillMode=process", "TasksMax=infinity", "LimitNOFILE=16384",
        f"ExecStartPre={command_line('mkdir', '-p', str(STATE_DIRECTORY))}",
        f"ExecStart={command_line('sh', '-c', start, agent, str(pid_file))}", *extra,
        f"ExecStopPost={command_line(agent, 'stop')}", f"TimeoutSec={OCF_TIMEOUT_SECONDS:g}", *RESTART,
    )  # fmt: skip


def _render_end_of_waiting(parameters: Mapping[str, str]) -> str:
    """Return a script after which commits no longer wait for a replica, until the server restarts."""
    argv = (
        parameters.get("client_binary", "mysql"), "--no-defaults", f"--socket={parameters.get('socket', '')}",
        f"--user={parameters.get('replication_user', 'root')}", "-e", "SET GLOBAL rpl_semi_sync_master_enabled=OFF",
    )  # fmt: skip
    return f'MYSQL_PWD="$OCF_RESKEY_replication_passwd" {shlex.join(argv)}'


def check_applied(resource: pb.OcfResource) -> None:
    """Wait until a running MariaDB or MySQL has applied its relay log, which a restart deletes. Raises ``Refused``."""
    if not mysql.is_mysql(resource.spec.agent):
        return
    client = mysql.Client(_read_parameters(resource.spec))

    def is_done() -> bool:
        with suppress(HasysError):  # The server is not running.
            status = asyncio.run(client.read_status())
            return not (status.has_backlog and status.is_applying)
        return True

    if not wait_until(is_done, _RELAY_LOG_SECONDS):
        raise Refused(
            msg("promotable.relay_log_pending", "the relay log is not applied yet; end any dump or lock that delays it")
        )


def save_and_stop(resource: pb.OcfResource) -> None:
    """Make a running Redis write its memory to its disk and exit. Raise ``Refused`` if it keeps running."""

    def send(*words: str, timeout: float = mysql.QUERY_TIMEOUT_SECONDS) -> str:
        with suppress(HasysError, OSError):  # Redis is not running, or is not installed on this node.
            return asyncio.run(redis.query(_read_parameters(resource.spec), *words, timeout=timeout)).strip()
        return ""

    if redis.is_redis(resource.spec.agent) and send("ping"):
        send("shutdown", "save", timeout=redis.SAVE_TIMEOUT_SECONDS)
        if send("ping"):
            raise Refused(
                msg(
                    "standalone.redis_not_saved",
                    "Redis of {group} could not save its data, and is still running; check its log and the free disk "
                    "space, or stop it yourself, and repeat the command",
                    group=resource.metadata.group,
                )
            )


def note_own_writes(data_dir: Path, resource: pb.OcfResource) -> None:
    """Make the agent quarantine the data before it follows another primary. A promotion here replaces the note."""
    (directory := data_dir / "promotable").mkdir(mode=0o700, parents=True, exist_ok=True)
    term_note.write(directory / f"{resource.metadata.uid}.term", term_note.ABOVE_ANY_TERM)
