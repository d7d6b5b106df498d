"""Return the units to systemd if ``hasys protect`` fails or is interrupted."""

from collections.abc import Callable
from functools import partial

from hasys.features.protect.workflow.procedures.session import Session
from hasys.features.protect.workflow.protect import check_not_protected, roll_back
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError, Refused
from hasys.model.service_protection import ServiceProfile
from hasys.util.cancellation import finish_despite_cancellation
from hasys.workflows.tracking import Superseded


def apply_or_roll_back(
    session: Session, profile: ServiceProfile, group: str, apply: Callable[[], None],
    get_holder: Callable[[], str] = str,
) -> None:  # fmt: skip
    """Call ``apply``. If it fails or is interrupted, return the service to systemd.

    ``get_holder`` then returns the ``holder`` for :func:`roll_back`.
    """
    # The prompt may have waited for long, and a rollback must not delete a group that another user has created since.
    for name in profile.units:
        session.run(partial(check_not_protected, unit=name, group=group))
    unit = ", ".join(profile.units)
    try:
        apply()
    except Superseded:
        raise
    except (HasysError, OSError, KeyboardInterrupt) as error:
        cause = str(error) or msg("protect.interrupted", "interrupted")
        session.on_warning(concat(cause, "\n", msg("protect.rolling_back", t"returning {unit} to systemd")))
        try:
            node = session.run(
                lambda cluster: finish_despite_cancellation(
                    roll_back(cluster, profile, group, session.timeout, session.on_warning, get_holder())
                )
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
