"""Stop and start the keepalived daemon without an effect on its addresses. Every function can be repeated."""

import os
import re
import signal
from collections.abc import Collection
from contextlib import closing, suppress
from pathlib import Path

from hasys.features.migration.adoption import units
from hasys.features.migration.adoption.keepalived import handover_config
from hasys.features.migration.adoption.keepalived.installation import Installation, addresses_of, local_addresses
from hasys.linux.netlink import RouteNetlink
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util import systemd
from hasys.util.files import replace_file
from hasys.util.waiting import wait_until

MASTER_TIMEOUT_SECONDS = 90.0
"""How long keepalived may take to become MASTER. It needs three advertisement intervals, after its checks pass."""
EXIT_TIMEOUT_SECONDS = 30.0


def kill(unit: str) -> None:
    """End keepalived without its cleanup, and keep it off. Programs that its scripts started keep running."""
    units.block(unit, "keepalived")
    main = int(systemd.show(unit, "MainPID")["MainPID"] or "0")
    pids = sorted((pid for pid in units.processes(unit) if _is_keepalived(pid)), key=lambda pid: pid == main)
    # The parent would restart a killed child, and a child cleans up when its parent dies.
    for number in (signal.SIGSTOP, signal.SIGKILL):
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, number)
    if not wait_until(lambda: not units.is_active(unit), EXIT_TIMEOUT_SECONDS, 0.1):
        raise Refused(msg("adopt_keepalived.still_active", t"{unit} is still active"))
    systemd.control("reset-failed", "--", unit, check=False)


def _is_keepalived(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/exe").readlink().name.startswith("keepalived")
    except OSError:
        return False


def check_configuration(installation: Installation, addresses: Collection[str]) -> None:
    """Raise ``Refused`` unless keepalived would manage all of these addresses."""
    configured = addresses_of([entry for entry in installation.read_entries() if entry.name == "vrrp_instance"])
    if missing := sorted(set(addresses) - set(configured)):
        raise Refused(
            msg(
                "adopt_keepalived.address_removed",
                "{path} no longer has {addresses}; restore the file",
                path=installation.config,
                addresses=", ".join(missing),
            )
        )


def start_for_handover(unit: str, installation: Installation, held: Collection[str]) -> None:
    """Start keepalived with the handover configuration, and wait until it is MASTER for the ``held`` addresses.

    The unit stays blocked in /etc, so that keepalived does not start with the user's configuration after a reboot.
    """
    kill(unit)
    discard_handover(unit, installation)
    text, placeholders = handover_config.render(installation.read_entries(), held)
    match = re.search(r"(?m)^(?>.*?argv\[\]=)(.*?) ; ignore_errors", systemd.show(unit, "ExecStart")["ExecStart"])
    command = f'{match[1] if match else "/usr/sbin/keepalived"} --use-file="{installation.handover_config}"'
    _write(installation.handover_config, text, 0o600)
    _write(_runtime_drop_in(unit), f"[Unit]\nConditionPathExists=\n[Service]\nExecStart=\nExecStart={command}\n", 0o644)
    systemd.control("daemon-reload")
    systemd.control("start", "--", unit)

    def is_master() -> bool:
        return local_addresses() >= set(placeholders)

    wait_until(lambda: is_master() or not units.is_active(unit), MASTER_TIMEOUT_SECONDS, 0.1)
    if not is_master():
        raise Refused(
            msg(
                "adopt_keepalived.not_master",
                t"keepalived did not become MASTER; check its track scripts, and see 'journalctl -u {unit}'",
            )
        )


def discard_handover(unit: str, installation: Installation) -> None:
    """Remove what :func:`start_for_handover` has left, after keepalived was killed."""
    _remove_runtime_drop_in(unit)
    systemd.control("daemon-reload")
    installation.handover_config.unlink(missing_ok=True)
    with closing(RouteNetlink()) as rtnetlink:
        rtnetlink.delete_addresses([a for a in rtnetlink.addresses() if handover_config.is_placeholder(a.address)])


def resume(unit: str, installation: Installation, held: Collection[str]) -> None:
    """Make keepalived run with the user's configuration. ``held`` are the addresses that this node had."""
    if _runtime_drop_in(unit).exists() and not local_addresses() >= set(held):
        # The guard has fenced them since. As MASTER, keepalived would add them although another node may have them.
        kill(unit)
        discard_handover(unit, installation)
    if _runtime_drop_in(unit).exists() and (main := int(systemd.show(unit, "MainPID")["MainPID"] or "0")):
        _write(installation.handover_config, handover_config.render_redirect(installation.config), 0o600)
        with suppress(ProcessLookupError):
            os.kill(main, signal.SIGHUP)
        if not wait_until(_are_placeholders_gone, EXIT_TIMEOUT_SECONDS, 0.1):
            raise Refused(
                msg(
                    "adopt_keepalived.not_reloaded",
                    "keepalived did not reload {path}; see 'journalctl -u {unit}'",
                    path=installation.config,
                    unit=unit,
                )
            )
    _remove_runtime_drop_in(unit)
    units.unblock(unit)
    systemd.control("start", "--", unit)


def _are_placeholders_gone() -> bool:
    return not any(map(handover_config.is_placeholder, local_addresses()))


def _runtime_drop_in(unit: str) -> Path:
    return systemd.RUNTIME_DIR / f"{unit}.d" / "zzz-hasys-handover.conf"


def _remove_runtime_drop_in(unit: str) -> None:
    _runtime_drop_in(unit).unlink(missing_ok=True)


def _write(path: Path, text: str, mode: int) -> None:
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        replace_file(path, text.encode(), mode)
    except OSError as error:
        raise units.cannot_change(path, error) from None
