"""Make Debian's systemd units act on a server that hasys runs. The functions block.

``postgresql.service`` only passes commands on to the units of the running clusters. hasys starts its server without
such a unit, so ``systemctl reload postgresql`` and ``systemctl restart postgresql`` would succeed and do nothing.
"""

import shlex
from pathlib import Path

from hasys.resources.postgresql.local_instance_discovery import PostgresCluster, setpriv_prefix
from hasys.util import systemd
from hasys.util.files import path_exists
from hasys.util.installation import lasting_python

CONFIG_DIR = Path("/etc/postgresql")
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
    if cluster.config.parent.parent.parent != CONFIG_DIR or not systemd.is_running():
        return None
    instance = f"{cluster.version}-{cluster.config.parent.name}"
    return (
        systemd.RUNTIME_DIR / "postgresql.service.d" / f"hasys-{instance}.conf",
        systemd.RUNTIME_DIR / f"postgresql@{instance}.service.d" / "hasys-managed.conf",
    )


def redirect(cluster: PostgresCluster, group: str, resource: str, node: str) -> None:
    """Write the drop-ins. Raise ``OSError`` on failure."""
    if (paths := _drop_ins(cluster)) is None:
        return
    reload = [*setpriv_prefix(cluster.user), cluster.program("pg_ctl"), "reload", "-D", str(cluster.data)]
    restart = [lasting_python(), "-P", "-m", "hasys", "postgresql", "restart", f"{group}/{resource}", "--node", node]
    parent = _PARENT_UNIT.format(
        reload=shlex.join(reload).replace("%", "%%"),
        restart=shlex.join([*restart, "--force", "--yes"]),
        marker=paths[0].with_suffix(".restart"),
    )
    texts = (_HEADER + parent, _HEADER + _CLUSTER_UNIT)
    changes = [systemd.write_drop_in(path, text) for path, text in zip(paths, texts, strict=True)]
    if any(changes):
        systemd.control("daemon-reload")


def restore(cluster: PostgresCluster) -> None:
    """Remove the drop-ins. Raise ``OSError`` on failure."""
    present = [path for path in _drop_ins(cluster) or () if path_exists(path)]
    for path in present:
        path.with_suffix(".restart").unlink(missing_ok=True)
        systemd.remove_drop_in(path)
    if present:
        systemd.control("daemon-reload")
