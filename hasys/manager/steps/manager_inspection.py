"""Inspect the web manager that runs on this machine, in order to protect it."""

import re
from dataclasses import replace
from itertools import pairwise
from pathlib import Path

from hasys import __version__
from hasys.features.protect.steps.services.prerequisites import fingerprint
from hasys.manager.certificate import is_valid_for
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.manager_protection import DATA_DIRECTORY, MANAGER_UNIT, ManagerCheck, ManagerProtection
from hasys.model.service_protection import Findings, Listener, Prerequisites, ServiceProfile
from hasys.node.installation.systemd_unit_installer import UNIT_DIR
from hasys.node.programs import show_unit
from hasys.util import systemd
from hasys.util.files import read_or_empty


def inspect_manager(desired: ManagerProtection, node: str) -> tuple[ManagerCheck, ServiceProfile]:
    """Complete ``desired`` with the options of the running manager, and describe its service. Raises ``Refused``."""
    status = show_unit(MANAGER_UNIT)
    if not status.is_active:
        raise Refused(
            msg(
                "manager_protection.not_running",
                "the web manager does not run on this node; run this command on the node that has it, or run 'hasys "
                "manager install --start' first",
            )
        )
    arguments = read_or_empty(Path("/proc", status["MainPID"], "cmdline")).decode().split("\0")
    options = dict(pairwise(part for argument in arguments for part in argument.split("=", 1)))
    credentials = dict(
        re.findall(
            r"^LoadCredential=(page\.\w+):(.*)", systemd.control("cat", MANAGER_UNIT, check=False).exact_stdout, re.M
        )
    )
    if options.get("--database") or Path(options.get("--data", "")).resolve() != Path(DATA_DIRECTORY):
        raise Refused(
            msg(
                "manager_protection.other_storage",
                "only a web manager that keeps all its data in /var/lib/hasys-manager can be protected, but this one "
                "uses --database or another --data",
            )
        )
    listen = options.get("--listen", desired.listen)
    host, _, port = listen.rpartition(":")
    if host.startswith(("127.", "[::1]", "localhost")):
        raise Refused(
            msg(
                "manager_protection.loopback",
                "the web manager listens only on {address}, and protecting it would open it to the network; to accept "
                "that, run 'hasys manager install --start' without --listen first",
                address=host,
            )
        )
    certificate: tuple[str, ...] = ()
    if "--certificate" in options:
        certificate = tuple(
            credentials.get(name) or options[option]
            for name, option in (("page.crt", "--certificate"), ("page.key", "--key"))
        )
    protection = replace(
        desired,
        port=int(port),
        certificate=certificate,
        proxy=options.get("--proxy", ""),
        listen=listen,
        version=__version__,
    )
    files = (*certificate, *map(str, sorted((UNIT_DIR / f"{MANAGER_UNIT}.d").glob("*.conf"))))
    profile = ServiceProfile(
        MANAGER_UNIT,
        Prerequisites(node, MANAGER_UNIT),
        listeners=(Listener("tcp", protection.port, protection.address),),
        data_directories=(DATA_DIRECTORY,),
        excluded=(f"{DATA_DIRECTORY}/manager.db-shm",),  # SQLite rebuilds this shared memory from its WAL.
        is_enabled=status["UnitFileState"] == "enabled",
        findings=Findings(warnings=_find_warnings(protection)),
    )
    return ManagerCheck(protection, node, {path: fingerprint(path) for path in files}), profile


def _find_warnings(protection: ManagerProtection) -> tuple[str, ...]:
    warnings, host = [], protection.hostname or protection.address
    if protection.certificate and not is_valid_for(Path(protection.certificate[0]), host):
        warnings.append(
            msg(
                "manager_protection.certificate_mismatch",
                "{path} is not valid for {name}, so browsers will warn; replace it, or add --hostname with a name that "
                "it contains",
                path=protection.certificate[0],
                name=host,
            )
        )
    if Path(DATA_DIRECTORY, "sign-on.yaml").exists():
        warnings.append(
            msg(
                "manager_protection.sign_on",
                "if you use OpenID Connect, register the new address and the emergency addresses with your provider",
            )
        )
    if any(Path(DATA_DIRECTORY, "notifiers").glob("*")):
        warnings.append(
            msg(
                "manager_protection.notifiers",
                "the fallback notifiers know only the old address, and will repeat each alert; invite them again",
            )
        )
    return tuple(warnings)
