"""Read-only checks that run before hasys stops or changes a PostgreSQL cluster that it did not start."""

from hasys.model.coded_messages import msg
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql import control_data
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.server import find_postmasters
from hasys.util.files import path_exists


def check_can_promote(cluster: PostgresCluster, *, is_managed: bool) -> None:
    """Raise ``PermanentError`` if promoting this data would cut a restore short or create a second primary.

    ``is_managed`` means that hasys has started this data before, and so has written ``standby.signal`` itself.
    """
    if not is_managed:
        check_unit_options(cluster)
    is_restore = path_exists(cluster.data / "recovery.signal")
    is_standby = (
        not is_managed and path_exists(cluster.data / "standby.signal") and not _was_shut_down_as_primary(cluster)
    )
    if not (is_restore or is_standby) or _is_running_as_primary(cluster):
        return
    if is_restore:
        raise PermanentError(
            msg(
                "postgresql.restore_not_finished",
                "{path} is a restored backup that has not finished recovery (recovery.signal exists); start "
                "PostgreSQL without hasys, wait until it accepts writes, and try again while it runs",
                path=cluster.data,
            )
        )
    raise PermanentError(
        msg(
            "postgresql.data_is_standby",
            "{path} is a standby or is still in recovery (standby.signal exists); use the server that runs the "
            "primary, or promote this one yourself if the primary is gone",
            path=cluster.data,
        )
    )


def check_unit_options(cluster: PostgresCluster) -> None:
    """Raise ``PermanentError`` if the server's unit sets parameters, which a server that hasys starts would lack."""
    for unit in cluster.units:
        if options := [*([] if unit.port in (None, cluster.port) else [f"port = {unit.port}"]), *unit.options]:
            raise PermanentError(
                msg(
                    "postgresql.unit_sets_parameters",
                    "{unit} passes settings to PostgreSQL that hasys would not pass ({options}); move them from the "
                    "unit to {path} on every server",
                    unit=unit.name,
                    options=", ".join(options),
                    path=cluster.config,
                )
            )


def _was_shut_down_as_primary(cluster: PostgresCluster) -> bool:
    """Return whether the data comes from a cleanly stopped primary.

    hasys keeps ``standby.signal`` in a stopped primary too, so a cold backup of a primary contains that file.
    """
    control = control_data.read_control(cluster)
    return control is not None and control.is_clean_shutdown and not path_exists(cluster.data / "backup_label")


def _is_running_as_primary(cluster: PostgresCluster) -> bool:
    """Return whether a server has this data open for writing. A promotion can leave a signal file behind."""
    control = control_data.read_control(cluster)
    return (
        control is not None
        and control.state == "in production"
        and not path_exists(cluster.data / "backup_label")
        and bool(find_postmasters(cluster.data))
    )
