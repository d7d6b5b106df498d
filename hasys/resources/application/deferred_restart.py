"""Postpone the restart of a service during maintenance mode or a package upgrade."""

from collections.abc import Awaitable, Callable

import anyio

from hasys.model.coded_messages import msg
from hasys.resources.application.service_interface import ServiceExit
from hasys.resources.driver import Driver, State, Supervision

POLL_SECONDS = 0.25
"""The interval between checks whether the restart is still deferred."""


def explain_deferral(driver: Driver, result: ServiceExit) -> str:
    """Return why a service that ended with ``result`` must not be restarted now, or "" if it may be."""
    supervision = driver.context.get_supervision()
    if supervision is Supervision.MAINTENANCE:
        return msg("restart_deferral.maintenance", t"{result.cause}; waiting for the end of maintenance")
    if supervision is Supervision.PACKAGE_UPGRADE and result.may_be_intended:
        return msg("restart_deferral.upgrade", t"{result.cause}; waiting for the package upgrade to finish")
    return ""


async def wait_while_deferred(
    driver: Driver, result: ServiceExit, wait_for_external_start: Callable[[], Awaitable[None]] = anyio.sleep_forever
) -> bool:
    """Report the service as stopped until it may be restarted. Return True if another program starts it first."""
    driver.context.record_event("RestartDeferred", explain_deferral(driver, result))
    is_running = False

    async def watch_service(scope: anyio.CancelScope) -> None:
        nonlocal is_running
        await wait_for_external_start()
        is_running = True
        scope.cancel()

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(watch_service, tasks.cancel_scope)
        while reason := explain_deferral(driver, result):
            driver.set_state(State.STOPPED, reason, exit_code=result.code)
            await anyio.sleep(POLL_SECONDS)
        tasks.cancel_scope.cancel()
    driver.set_state(State.STARTING)
    return is_running
