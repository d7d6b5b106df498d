"""Control the systemd units of another product. The functions block, and raise ``Refused`` on failure.

A unit is kept off by a drop-in and is not disabled, so a reversal restores exactly what the user had configured.
"""

from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from hasys.features.migration.adoption.product import Inspection
from hasys.linux import cgroup
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util import systemd

DROP_IN_NAME = "zz-hasys-adopted.conf"
_COMMENT = """\
# hasys has taken over the service that this unit managed, and the two must not run together.
# 'hasys protect --from {product} --undo' hands the service back and removes this file.
"""
_SETTINGS = """
[Service]
Restart=no
KillMode=process
RuntimeDirectoryPreserve=yes
"""
_NO_STOP_COMMANDS = "ExecStop=\nExecStopPost=\n"
_LIST_BOUND_UNITS = """\
for unit in $(systemctl show --value --property=BoundBy -- "$@"); do
  if systemctl --quiet is-active -- "$unit"; then echo "$unit"; fi
done
"""


def is_active(unit: str) -> bool:
    """Return whether the unit is running, starting or stopping."""
    return systemd.show(unit, "ActiveState")["ActiveState"] not in ("", "inactive", "failed")


def processes(unit: str) -> list[int]:
    """Return the processes in the unit's cgroup."""
    path, root = systemd.show(unit, "ControlGroup")["ControlGroup"], cgroup.mount_point()
    return cgroup.processes(f"{root}{path}") if path and root is not None else []


def find_bound_units(inspection: Inspection, nodes: Iterable[str], killed: Sequence[str]) -> Iterator[str]:
    """Yield an obstacle for each active unit that systemd would stop when one of the ``killed`` units ends."""
    for node in nodes:
        status, output = inspection.run_on(node, ["sh", "-c", _LIST_BOUND_UNITS, "sh", *killed])
        for unit in sorted(set(output.split()) - set(killed)) if status == 0 else ():
            yield msg(
                "adoption.bound_unit",
                "{unit} on {node} would stop together with {names}; remove its BindsTo= setting",
                unit=unit,
                node=node,
                names=", ".join(killed),
            )


def block(unit: str, product: str, *, runs_stop_commands: bool = False) -> None:
    """Keep the unit from starting again, also at boot. A stop then signals only its main process.

    By default, the unit's stop commands no longer run either, because they often remove an address or stop the service.
    """
    path = _drop_in_path(unit)
    settings = _SETTINGS + ("" if runs_stop_commands else _NO_STOP_COMMANDS)
    try:
        systemd.block_start(path, _COMMENT.format(product=product), settings=settings)
    except OSError as error:
        raise cannot_change(path, error) from None
    systemd.control("daemon-reload")


def is_blocked(unit: str) -> bool:
    """Return whether :func:`block` has written its drop-in."""
    return _drop_in_path(unit).exists()


def unblock(unit: str) -> None:
    """Undo :func:`block`."""
    path = _drop_in_path(unit)
    try:
        systemd.remove_drop_in(path)
    except OSError as error:
        raise cannot_change(path, error) from None
    systemd.control("daemon-reload")


def _drop_in_path(unit: str) -> Path:
    return systemd.UNIT_DIR / f"{unit if unit.endswith('.service') else unit + '.service'}.d" / DROP_IN_NAME


def cannot_change(path: Path, error: OSError) -> Refused:
    """Return the error for a file that could not be written or removed."""
    return Refused(msg("adoption.cannot_change", "cannot change {path}: {cause}", path=path, cause=error.strerror))
