"""Checks that come before hasys stops or changes a PostgreSQL cluster that it did not start. They only read."""

from __future__ import annotations

from hasys.postgresql import disk
from hasys.postgresql.cluster import Cluster
from hasys.postgresql.server import servers_in
from hasys.resources.port import Permanent


def check_can_lead(cluster: Cluster, *, is_managed: bool) -> None:
    """Raise ``Permanent`` if promoting this data would cut a restore short, or create a second primary.

    ``is_managed`` means that hasys has started this data before, and so has written ``standby.signal`` itself.
    """
    is_restore = (cluster.data / "recovery.signal").exists()
    is_standby = (
        not is_managed and (cluster.data / "standby.signal").exists() and not _was_shut_down_as_primary(cluster)
    )
    if not (is_restore or is_standby) or _runs_as_primary(cluster):
        return
    if is_restore:
        raise Permanent(
            f"{cluster.data} is a restored backup that has not finished recovery (recovery.signal exists); "
            "start PostgreSQL without hasys, wait until it accepts writes, and try again while it runs"
        )
    raise Permanent(
        f"{cluster.data} is a standby or is still in recovery (standby.signal exists); use the server that runs "
        "the primary, or promote this one yourself if the primary is gone"
    )


def _was_shut_down_as_primary(cluster: Cluster) -> bool:
    """hasys keeps ``standby.signal`` in a primary too, so a cold backup of a primary has one."""
    control = disk.control(cluster)
    return control is not None and control.in_order and not (cluster.data / "backup_label").exists()


def _runs_as_primary(cluster: Cluster) -> bool:
    """Return whether a server has this data open for writing. A promotion can leave a signal file behind."""
    control = disk.control(cluster)
    return (
        control is not None
        and control.state == "in production"
        and not (cluster.data / "backup_label").exists()
        and bool(servers_in(cluster.data))
    )
