"""The doctor's checks of the programs that configure this machine's network interfaces."""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.node.doctor.host_checks import GOOD, WARN, Finding, is_program_running


def check_network_managers() -> Iterable[Finding]:
    """Yield a finding for each running network manager, which may remove a virtual IP address without hasys's
    knowledge.
    """
    if is_program_running("systemd-networkd"):
        settings = "\n".join(_read_config_files("/etc/systemd/networkd.conf", "/etc/systemd/networkd.conf.d"))
        if re.search(r"(?mi)^\s*ManageForeignRoutes\s*=\s*(no|false|0)", settings):
            yield Finding(GOOD, "systemd-networkd", msg("doctor.foreign_routes_kept", "does not remove foreign routes"))
        else:
            fix = msg(
                "doctor.configure_networkd",
                "it removes foreign addresses and routes when it restarts; set [Network] "
                "ManageForeignRoutes=no in /etc/systemd/networkd.conf, and KeepConfiguration=yes in the "
                "interfaces' .network files",
            )
            yield Finding(WARN, "systemd-networkd", msg("doctor.manages_network", "manages the network"), fix)
    if is_program_running("NetworkManager"):
        fix = msg(
            "doctor.configure_network_manager",
            "it may reset addresses when a profile is reactivated; set the service interface to unmanaged",
        )
        yield Finding(WARN, "NetworkManager", msg("doctor.manages_network", "manages the network"), fix)


def _read_config_files(*paths: str) -> Iterable[str]:
    """Yield the content of each file in ``paths``, and of the ``*.conf`` files of each directory in ``paths``."""
    for path in map(Path, paths):
        files = sorted(path.glob("*.conf")) if path.is_dir() else [path]
        for file in files:
            if file.is_file():
                yield file.read_text("utf-8", "replace")
