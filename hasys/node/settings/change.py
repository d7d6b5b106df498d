"""Validate, write and activate a change of node.yaml, and take it back if it cannot be activated."""

import shutil
import socket
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

from hasys.api.schema.node_steps import settings_steps
from hasys.api.schema.node_steps.base import Handlers
from hasys.api.schema.node_steps.settings_steps import SettingsReport
from hasys.config import NodeConfig, default_watchdog_timeout, editable_keys, endpoint
from hasys.config.node_yaml_parser import parse, read_yaml
from hasys.config.yaml_editing import edit_yaml
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused
from hasys.model.setting_changes import Setting, SettingChange
from hasys.node.settings import activation
from hasys.util.files import ensure_private_directory, exclusive_lock, read_text, replace_file

PREVIOUS_FILE = "node.yaml.previous"
_UNFINISHED_FILE = "settings.unfinished"
"""During a change, the file in the run directory with the node.yaml that the processes may still follow."""


def get_handlers(config: NodeConfig) -> Handlers:
    def run(words: Sequence[str], *, dry_run: bool) -> SettingsReport:
        return change(config, settings_steps.from_words(words), dry_run=dry_run)

    return dict(
        (
            settings_steps.check.handled_by(lambda words: run(words, dry_run=True)),
            settings_steps.change.handled_by(lambda words: run(words, dry_run=False)),
        )
    )


def change(
    config: NodeConfig,
    values: Mapping[str, str | None],
    *,
    dry_run: bool,
    activate: Callable[[NodeConfig, NodeConfig], None] = activation.activate,
) -> SettingsReport:
    """Set or remove keys. This also completes a change that was interrupted. Raises ``HasysError`` and ``OSError``."""
    if not values:
        return SettingsReport(tuple(_list(config, read_text(config.path))))
    ensure_private_directory(config.run_dir)
    (lock := config.run_dir / "settings.lock").touch()
    with exclusive_lock(lock, msg("node_settings.busy", "another command is changing the settings; try again")):
        unfinished, stored = config.run_dir / _UNFINISHED_FILE, read_text(config.path)
        active = read_text(unfinished) if unfinished.exists() else stored
        present = parse(config.path, stored)
        text = edit_yaml(stored, editable_keys.with_values(read_yaml(stored), values))
        old, new = parse(config.path, active), parse(config.path, text)
        report = SettingsReport(changes=_compare(config, active, text) or _compare(config, stored, text))
        _check_programs(present, new)
        _check_listeners(present, new)
        activation.check_processes(new)
        if dry_run or not report.changes:
            return report
        replace_file(config.path.with_name(PREVIOUS_FILE), active.encode())
        replace_file(unfinished, active.encode(), durable=False)
        _write(config, text)
        try:
            for before in (old,) if old == present else (old, present):
                activate(before, new)
        except (HasysError, OSError) as error:
            _write(config, stored)
            with suppress(HasysError, OSError):  # The first error is the cause, and the next change tries again.
                activate(new, present)
                if active == stored:
                    unfinished.unlink()
            raise Refused(
                msg("node_settings.rolled_back", "{error}; the previous settings were restored", error=str(error))
            ) from None
        unfinished.unlink()
        return report


def _list(config: NodeConfig, text: str) -> list[Setting]:
    settings = editable_keys.list_settings(read_yaml(text), is_witness=not config.me.runs_groups)
    timeout = Setting("watchdog.timeout", f"{default_watchdog_timeout(config.initial_cluster_timing().ttl)}s", True)
    return [timeout if item.key == timeout.key and item.is_default else item for item in settings]


def _compare(config: NodeConfig, old: str, new: str) -> tuple[SettingChange, ...]:
    pairs = zip(_list(config, old), _list(config, new), strict=True)
    return tuple(SettingChange(a.key, a.value, b.value) for a, b in pairs if a.value != b.value)


def _write(config: NodeConfig, text: str) -> None:
    stat = config.path.stat()
    replace_file(config.path, text.encode(), stat.st_mode & 0o777, owner=(stat.st_uid, stat.st_gid))


def _check_programs(old: NodeConfig, new: NodeConfig) -> None:
    """Refuse a missing program now. Otherwise it would fail at the next boot or failover."""
    pairs = (old.common_start, new.common_start), (old.common_stop, new.common_stop), (old.reboot, new.reboot)
    for program in (after.command[0] for before, after in pairs if after is not None and after != before):
        if program.find("/") > 0 or shutil.which(program) is None:
            raise Refused(
                msg(
                    "node_settings.no_program",
                    t"{program} is not an executable program on this node; install it, or give its absolute path",
                )
            )


def _check_listeners(old: NodeConfig, new: NodeConfig) -> None:
    present, ports = activation.listeners(old), []
    for role, (address, port) in activation.listeners(new).items():
        ports.append(port)
        if ports.count(port) > 1 or port in (new.me.api_port, new.me.raft_port, new.me.lease_port):
            raise Refused(msg("node_settings.own_port", t"port {port} is already used by hasys; choose another"))
        if present.get(role) == (address, port):
            continue
        is_own = role in present and present[role][1] == port
        try:
            family = socket.AF_INET6 if ":" in address else socket.AF_INET
            with socket.socket(family) as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                probe.bind((address, 0 if is_own else port))
        except OSError as error:
            raise Refused(
                msg(
                    "node_settings.cannot_listen",
                    "cannot listen on {endpoint}: {cause}; choose another address or port",
                    endpoint=endpoint(address or "*", port),
                    cause=error.strerror,
                )
            ) from None
