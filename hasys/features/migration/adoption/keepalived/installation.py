"""Find and read the configuration that keepalived uses on this node."""

import argparse
import ipaddress
import os
import shutil
import socket
import stat
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path

from hasys.features.migration.adoption.keepalived.redis_persistence import block_volatile_replication
from hasys.features.migration.importing import keepalived
from hasys.features.migration.importing.keepalived import preprocessor
from hasys.features.migration.importing.keepalived.addresses import ADDRESS_BLOCKS
from hasys.features.migration.importing.keepalived.groups import FailoverUnit, find_failover_units
from hasys.features.migration.importing.keepalived.includes import IncludeReader
from hasys.features.migration.importing.keepalived.parser import ConfigEntry, parse
from hasys.features.migration.importing.keepalived.result import KeepalivedImport
from hasys.features.migration.importing.keepalived.setting_tracker import SettingTracker
from hasys.features.migration.importing.keepalived.stop_script_detection import read_script_file
from hasys.linux.netlink import RouteNetlink
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util import name_service, systemd

DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
DEFAULT_UNIT = "keepalived.service"
DEFAULT_CONFIG = "/etc/keepalived/keepalived.conf"
HANDOVER_SUFFIX = ".hasys-handover"


@dataclass(frozen=True, slots=True)
class Installation:
    """The configuration of keepalived on one node."""

    config: str
    config_id: str
    """The name with which keepalived evaluates conditional lines."""

    @property
    def handover_config(self) -> Path:
        """The file with which a reversal starts keepalived.

        It is next to the configuration, where SELinux lets keepalived read it, and is hidden from ``include *``.
        """
        path = Path(self.config)
        return path.with_name(f".{path.name}{HANDOVER_SUFFIX}")

    def read_text(self) -> str:
        """Return the configuration as this node reads it. Raise ``Refused`` if it cannot be read."""
        try:
            text = Path(self.config).read_text("utf-8-sig", "replace")
        except OSError as error:
            raise Refused(
                msg(
                    "adopt_keepalived.config_unreadable",
                    "cannot read {path}: {cause}",
                    path=self.config,
                    cause=error.strerror,
                )
            ) from None
        preprocessed = preprocessor.preprocess(text, self.config_id, IncludeReader(Path(self.config)))
        if not preprocessed.has_conditions:
            return text
        # The importer would evaluate the conditions with the node's name, which may not be keepalived's.
        return "\n".join(line.text for line in (*preprocessed.effective, *(line for line, _ in preprocessed.skipped)))

    def translate(self, nodes: Sequence[str]) -> KeepalivedImport:
        """Translate the configuration into objects."""
        result = keepalived.translate(
            self.read_text(), nodes, read_script_file, path=Path(self.config), default_user=_default_script_user()
        )
        block_volatile_replication(result)
        return result

    def read_entries(self) -> tuple[ConfigEntry, ...]:
        """Return the top-level settings."""
        includes = IncludeReader(Path(self.config))
        return parse(preprocessor.preprocess(self.read_text(), self.config_id, includes).effective)[0]


def _default_script_user() -> str:
    try:
        return name_service.find_user("keepalived_script").pw_name
    except KeyError:
        return "root"


def find_unusable_program(result: KeepalivedImport, *, must_be_secure: bool) -> str:
    """Return a script that keepalived does not run on this node, or "".

    ``must_be_secure`` stands for ``enable_script_security``, with which root runs nothing that others can replace.
    """
    fields = ("script", "run", "standby", "fault")
    for script in (obj["spec"][name] for obj in result.objects for name in fields if name in obj["spec"]):
        program: str = script["command"][0]
        path = shutil.which(program, path=DEFAULT_PATH)
        if path is None or (must_be_secure and script.get("user") == "root" and _is_replaceable(Path(path).resolve())):
            return program
    return ""


def _is_replaceable(path: Path) -> bool:
    for info in (each.stat() for each in (path, *path.parents)):
        writers = stat.S_IWOTH | (stat.S_IWGRP if info.st_gid else 0)
        if info.st_uid or (info.st_mode & writers and not info.st_mode & stat.S_ISVTX):
            return True
    return False


def find_running_installation(unit: str, config: str = "") -> Installation | None:
    """Return the configuration of the keepalived that the unit runs, or None if it is not running."""
    pid = systemd.show(unit, "MainPID")["MainPID"] or "0"
    try:
        arguments = Path(f"/proc/{pid}/cmdline").read_bytes().rstrip(b"\0").split(b"\0")
    except OSError:
        return None
    return parse_command_line([os.fsdecode(argument) for argument in arguments[1:]], config)


def parse_command_line(arguments: Sequence[str], config: str = "") -> Installation:
    """Return the configuration that keepalived's arguments select, unless ``config`` names another file."""
    parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False, exit_on_error=False)
    parser.add_argument("-f", "--use-file", default=DEFAULT_CONFIG)
    parser.add_argument("-i", "--config-id", default=socket.gethostname().partition(".")[0])
    options = parser.parse_known_args([])[0]
    with suppress(argparse.ArgumentError):
        options = parser.parse_known_args(arguments)[0]
    path = Path(config or options.use_file)
    if path.name.endswith(HANDOVER_SUFFIX):  # keepalived has not been restarted since an earlier reversal.
        path = path.with_name(path.name.removeprefix(".").removesuffix(HANDOVER_SUFFIX))
    return Installation(str(path), options.config_id)


def failover_units(entries: Sequence[ConfigEntry]) -> list[FailoverUnit]:
    """Return the sets of VRRP instances that move together. Each becomes one group."""
    return find_failover_units(SettingTracker(entries))


def addresses_of(instances: Sequence[ConfigEntry]) -> list[str]:
    """Return the virtual addresses of these instances, without prefix lengths."""
    return list(_iterate_addresses(instances))


def _iterate_addresses(instances: Sequence[ConfigEntry]) -> Iterator[str]:
    for block in (block for instance in instances for block in instance.children if block.name in ADDRESS_BLOCKS):
        for entry in block.children:
            with suppress(ValueError):
                yield str(ipaddress.ip_interface(entry.name).ip)


def local_addresses() -> set[str]:
    """Return the addresses of this machine."""
    with closing(RouteNetlink()) as rtnetlink:
        return {entry.address for entry in rtnetlink.addresses()}
