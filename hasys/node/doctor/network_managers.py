"""The doctor's checks of the programs that configure this machine's network interfaces."""

from __future__ import annotations

from collections.abc import Iterator

from hasys.model.coded_messages import msg
from hasys.node.doctor.host_checks import GOOD, Finding, is_program_running


def check_network_managers() -> Iterator[Finding]:
    """Yield a finding for each running network manager.

    These programs remove virtual IPs whenever they configure an interface again. They need no special settings, because
    the agent adds the addresses again as soon as the kernel reports their removal.
    """
    for program in filter(is_program_running, ("systemd-networkd", "NetworkManager")):
        detail = msg("doctor.network_manager_running", "running; hasys restores the virtual IPs that it removes")
        yield Finding(GOOD, program, detail)
