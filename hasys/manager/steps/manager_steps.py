"""The steps of ``hasys manager protect`` and ``hasys manager unprotect`` that run on each node. All can be repeated."""

import os
import shlex
import shutil
import socket
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from hasys import __version__
from hasys.api.schema.node_steps import service_steps
from hasys.api.schema.node_steps.base import Handlers
from hasys.config import NodeConfig
from hasys.config.state import records
from hasys.features.protect.steps.services.packages import open_package_database
from hasys.features.protect.steps.services.prerequisites import check_prerequisites
from hasys.manager.protection.settings import load_protection
from hasys.manager.protection.snapshot import STANDBY_DIRECTORY, StandbyDirectory
from hasys.model.coded_messages import msg
from hasys.model.manager_protection import (
    DATA_DIRECTORY,
    MANAGER_UNIT,
    SETTINGS_FILE,
    ManagerCheck,
    ManagerProtection,
    format_endpoint,
)
from hasys.model.service_protection import Findings, Prerequisites
from hasys.node.installation import unit_files
from hasys.node.installation.manager_systemd_units import SandboxedService, describe_missing_libraries
from hasys.node.installation.systemd_unit_installer import UNIT_DIR
from hasys.node.programs import show_unit, systemctl
from hasys.util import dataclass_json, systemd
from hasys.util.files import PUBLIC_MODE, replace_file
from hasys.util.installation import lasting_python
from hasys.workflows.progress import ignore_progress

_MANAGER = SandboxedService("hasys-manager", "manager: web interface")
_STANDBY = SandboxedService("hasys-manager-standby", "manager: redirect and emergency instance")


def get_handlers(config: NodeConfig) -> Handlers:
    node = config.name
    return dict(
        (
            service_steps.manager_check.handled_by(lambda request: check_node(request, node)),
            service_steps.manager_load.handled_by(load_protection),
            service_steps.manager_install.handled_by(lambda protection: install(protection, node)),
            service_steps.manager_start.handled_by(start_standby),
            service_steps.manager_remove.handled_by(remove),
        )
    )


def begin_handback(node: str) -> None:
    adapt_listen_address(node)
    remove_standby()


def start_standby() -> None:
    systemctl("reenable", _STANDBY.unit)
    systemctl("restart", _STANDBY.unit)


def remove() -> None:
    remove_standby()
    remove_unused_manager_unit()


def check_node(request: ManagerCheck, node: str) -> Findings:
    """Return why this node cannot take over the manager from another node."""
    if not systemd.is_running():
        return Findings((msg("manager_protection.no_systemd", "this node does not run systemd"),))
    needed = Prerequisites(request.source, MANAGER_UNIT, identical_files=request.identical_files)
    files = check_prerequisites(needed, open_package_database(), has_unit=True).obstacles
    warnings = []
    if load_protection() is None and Path(DATA_DIRECTORY, "manager.db").exists():
        warnings.append(
            msg(
                "manager_protection.old_data",
                "{path} has the data of an earlier web manager; the files that differ go to the quarantine",
                path=DATA_DIRECTORY,
            )
        )
    return Findings((*_find_obstacles(request, node), *files), tuple(warnings))


def _find_obstacles(request: ManagerCheck, node: str) -> Iterator[str]:
    protection, current = request.protection, load_protection()
    if protection.version != __version__:
        yield msg(
            "manager_protection.version_differs",
            "hasys has version {version}, but {other} on {node}; install the same version on all nodes",
            version=__version__,
            other=protection.version,
            node=request.source,
        )
    if missing := describe_missing_libraries():
        yield missing
    status = show_unit(MANAGER_UNIT)
    if current is not None and (current.cluster, current.group) == (protection.cluster, protection.group):
        return
    if current is not None or status.is_active or status["UnitFileState"] == "enabled":
        yield msg(
            "manager_protection.other_manager",
            "another web manager is installed here; remove it with '{command}', or choose the nodes with --node",
            command="hasys manager install --remove" if current is None else "hasys manager unprotect",
        )
        return
    address = protection.nodes[node]
    try:
        _try_to_listen(address, protection.port)
    except OSError as error:
        yield msg(
            "manager_protection.port_unavailable",
            "cannot listen on {address} ({error}); stop the program that uses this port",
            address=format_endpoint(address, protection.port),
            error=os.strerror(error.errno or 0),
        )


def install(protection: ManagerProtection, node: str) -> None:
    """Write the settings and the units. A unit of this manager is kept. Nothing is started."""
    # systemd refuses to start a service with a dynamic user if other users can enter this directory.
    Path(DATA_DIRECTORY).parent.mkdir(mode=0o700, exist_ok=True)
    Path(DATA_DIRECTORY).mkdir(mode=0o700, exist_ok=True)
    settings = Path(SETTINGS_FILE)
    has_unit = show_unit(MANAGER_UNIT).is_active or (settings.exists() and (UNIT_DIR / MANAGER_UNIT).exists())
    settings.parent.mkdir(exist_ok=True)
    settings.parent.chmod(0o755)
    records.write(settings, dataclass_json.encode(protection), PUBLIC_MODE)
    certificate = (Path(protection.certificate[0]), Path(protection.certificate[1])) if protection.certificate else None
    units = {_STANDBY.unit: _render_standby_unit(protection, node, certificate)}
    if not has_unit:
        options = ["--listen", protection.listen, *(["--proxy", protection.proxy] if protection.proxy else [])]
        arguments = ["manager", "run", "--data", "/var/lib/hasys-manager", *options]
        units[MANAGER_UNIT] = _MANAGER.render_unit(arguments, certificate)
    unit_files.write_units(units, UNIT_DIR, Path("/etc/hasys"), ignore_progress)
    systemctl("daemon-reload")


def _render_standby_unit(protection: ManagerProtection, node: str, certificate: tuple[Path, Path] | None) -> str:
    """Return the unit. It starts and stops with the member, so that an uninstalled node does not serve its replica."""
    snapshot, standby = [lasting_python(), "-P", "-m", "hasys", "manager", "snapshot"], ["manager", "standby", node]
    if certificate is not None:  # LoadCredential= is not used, because systemd 247 then cannot run ExecStartPre=.
        snapshot += _certificate_options(certificate)
        standby += _certificate_options(StandbyDirectory().user_certificate)
    command = shlex.join(snapshot).replace("%", "%%")
    text = _STANDBY.render_unit(standby).replace("\nExecStart=", f"\nExecStartPre=+{command}\nExecStart=")
    if (UNIT_DIR / (member := f"hasys-{protection.cluster}-{node}.service")).exists():
        text = text.replace("[Unit]\n", f"[Unit]\nPartOf={member}\n").replace("=multi-user.target", f"={member}")
    return unit_files.with_checksum_header(_STANDBY.unit, text)


def _certificate_options(files: tuple[Path, Path]) -> list[str]:
    return ["--certificate", str(files[0]), "--key", str(files[1])]


def adapt_listen_address(node: str) -> None:
    """Make a unit that names the address of another node listen on this node's, so that it starts without its group."""
    protection, unit = load_protection(), UNIT_DIR / MANAGER_UNIT
    if protection is None or node not in protection.nodes or not unit.exists():
        return
    host = protection.listen.rpartition(":")[0].strip("[]")
    with suppress(OSError):
        _try_to_listen(host, 0)
        return
    text = unit.read_text("utf-8").replace(protection.listen, format_endpoint(protection.nodes[node], protection.port))
    replace_file(unit, unit_files.with_checksum_header(MANAGER_UNIT, text).encode(), PUBLIC_MODE)


def _try_to_listen(host: str, port: int) -> None:
    socket.create_server((host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET).close()


def remove_standby() -> None:
    """Remove the standby service with its snapshot, and the settings. The manager then uses its own address again."""
    if (UNIT_DIR / _STANDBY.unit).exists():
        systemctl("disable", "--now", _STANDBY.unit)
        (UNIT_DIR / _STANDBY.unit).unlink()
        systemctl("daemon-reload")
    shutil.rmtree(STANDBY_DIRECTORY, ignore_errors=True)
    Path("/var/lib", STANDBY_DIRECTORY.name).unlink(missing_ok=True)
    records.remove(Path(SETTINGS_FILE))
    with suppress(OSError):
        Path(SETTINGS_FILE).parent.rmdir()


def remove_unused_manager_unit() -> None:
    """Remove the manager's unit from a former Standby, where it would start on an outdated replica."""
    status = show_unit(MANAGER_UNIT)
    if (UNIT_DIR / MANAGER_UNIT).exists() and not status.is_active and status["UnitFileState"] != "enabled":
        (UNIT_DIR / MANAGER_UNIT).unlink()
        systemctl("daemon-reload")
