"""Return the units to systemd if ``hasys protect`` fails or is interrupted."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from hasys.cli.cluster_connection import run_with_client
from hasys.cli.output_translation import warn
from hasys.features.protect.workflow import protect as workflow
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError, Refused
from hasys.model.service_protection import ServiceProfile
from hasys.util.cancellation import finish_despite_cancellation
from hasys.workflows.tracking import Superseded


def apply_or_roll_back(profile: ServiceProfile, group: str, timeout: float, apply: Callable[[], None]) -> None:
    """Call ``apply``. If it fails or is interrupted, return the service to systemd."""
    # The prompt may have waited for long, and a rollback must not delete a group that another user has created since.
    for name in profile.units:
        run_with_client(partial(workflow.check_not_protected, unit=name, group=group))
    unit = ", ".join(profile.units)
    try:
        apply()
    except Superseded:
        raise
    except (HasysError, OSError, KeyboardInterrupt) as error:
        cause = str(error) or msg("protect.interrupted", "interrupted")
        warn(msg("protect.rolling_back", "returning {unit} to systemd", unit=unit))
        try:
            node = run_with_client(
                lambda cluster: finish_despite_cancellation(workflow.roll_back(cluster, profile, group, timeout))
            )
        except HasysError as failure:
            raise Refused(
                msg(
                    "protect.rollback_failed",
                    "{cause}\n{unit} could not be returned to systemd ({error}); run 'hasys unprotect {group}'",
                    cause=cause,
                    unit=unit,
                    error=failure,
                    group=group,
                )
            ) from None
        outcome = msg(
            "protect.rolled_back",
            "{unit} run{en_s} on {node} again, without protection",
            en_s="" if profile.units[1:] else "s",
            unit=unit,
            node=node,
        )
        raise Refused(concat(cause, "\n", outcome)) from None
