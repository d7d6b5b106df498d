"""Make Debian's systemd units act on a server that hasys runs. The functions block.

``postgresql.service`` only passes commands on to the units of the running clusters. hasys starts its server without
such a unit, so ``systemctl reload postgresql`` and ``systemctl restart postgresql`` would succeed and do nothing.
"""

from __future__ import annotations

import shlex
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from hasys.linux.procfs import read_value
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster, setpriv_prefix
from hasys.util.files import PUBLIC_MODE, replace_file

UNIT_DIR = Path("/run/systemd/system")
"""This directory exists only on a machine that was booted with systemd."""
CONFIG_DIR = Path("/etc/postgresql")
SYSTEMCTL_TIMEOUT_SECONDS = 60.0
_HEADER = "# Written by hasys, which removes this file when it no longer manages the database.\n"
# Package scripts stop and start this unit, which must not affect the server, so only a restart job leaves the marker.
# The marker stays after a failure, because systemd does not stop a failed unit before it restarts it.
_PARENT_UNIT = """\
[Service]
ExecReload={reload}
ExecStop=-/bin/sh -c "systemctl list-jobs --no-legend postgresql.service | grep -qw restart && touch {marker}"
ExecStartPost=/bin/sh -c "test ! -e {marker} || ({restart} && rm {marker})"
"""
_CLUSTER_UNIT = """\
[Service]
ExecStartPre=/bin/sh -c "echo hasys runs this cluster: use hasys start or hasys postgresql restart; exit 1"
"""


def _drop_ins(cluster: PostgresCluster) -> tuple[Path, Path] | None:
    """Return the drop-ins for ``postgresql.service`` and for the cluster's own unit, if this machine has the units."""
    if cluster.config.parent.parent.parent != CONFIG_DIR or not UNIT_DIR.is_dir():
        return None
    instance = f"{cluster.version}-{cluster.config.parent.name}"
    return (
        UNIT_DIR / "postgresql.service.d" / f"hasys-{instance}.conf",
        UNIT_DIR / f"postgresql@{instance}.service.d" / "hasys-managed.conf",
    )


def redirect(cluster: PostgresCluster, group: str, resource: str, node: str) -> None:
    """Write the drop-ins. Raise ``OSError`` or ``SubprocessError`` on failure."""
    if (paths := _drop_ins(cluster)) is None:
        return
    reload = [*setpriv_prefix(cluster.user), cluster.program("pg_ctl"), "reload", "-D", str(cluster.data)]
    restart = [sys.executable, "-P", "-m", "hasys", "postgresql", "restart", f"{group}/{resource}", "--node", node]
    parent = _PARENT_UNIT.format(
        reload=shlex.join(reload).replace("%", "%%"),
        restart=shlex.join([*restart, "--force", "--yes"]),
        marker=paths[0].with_suffix(".restart"),
    )
    texts = (_HEADER + parent, _HEADER + _CLUSTER_UNIT)
    outdated = {path: text for path, text in zip(paths, texts, strict=True) if read_value(path).strip() != text.strip()}
    for path, text in outdated.items():
        path.parent.mkdir(mode=0o755, exist_ok=True)
        replace_file(path, text.encode(), PUBLIC_MODE)
    if outdated:
        _reload_systemd()


def restore(cluster: PostgresCluster) -> None:
    """Remove the drop-ins. Raise ``OSError`` or ``SubprocessError`` on failure."""
    present = [path for path in _drop_ins(cluster) or () if path.exists()]
    for path in present:
        path.with_suffix(".restart").unlink(missing_ok=True)
        path.unlink()
        with suppress(OSError):  # Another cluster has a drop-in there too.
            path.parent.rmdir()
    if present:
        _reload_systemd()


def _reload_systemd() -> None:
    subprocess.run(["systemctl", "daemon-reload"], check=True, capture_output=True, timeout=SYSTEMCTL_TIMEOUT_SECONDS)
