"""One round of the disaster test: run the schedule, wait for recovery, check, and return to the primary site."""

import time
from collections.abc import Callable, Sequence
from contextlib import suppress

from hasys.lab.shell import LabError, until
from hasys.lab.switch import Direction
from tests.e2e.randomized.disasters import operator
from tests.e2e.randomized.disasters.environment import DisasterEnv, Violation
from tests.e2e.randomized.disasters.schedule import Action

RECOVERY_TIMEOUT_SECONDS = 240.0
"""The time within which the cluster must be healthy after all machines have power and can reach each other."""
POLL_SECONDS = 5.0
"""The pause between two status checks of the operator during recovery."""
_DIRECTIONS = {"both": Direction.BOTH, "in": Direction.IN, "out": Direction.OUT}

Log = Callable[[str], None]


def run_round(env: DisasterEnv, actions: Sequence[Action], log: Log) -> None:
    """Run the actions of one round and check the guarantees. Raises :class:`Violation`."""
    began = time.monotonic()
    for action in actions:
        _sleep(action.delay)
        transcript = _perform(env, action)
        log(
            f"  {time.monotonic() - began:6.1f} s  {action.kind} {' '.join(action.machines)} {action.detail}".rstrip()
            + transcript
        )
        env.check_single_holder(began)
    site = wait_for_recovery(env, log)
    log(f"  {time.monotonic() - began:6.1f} s  healthy, {site}")
    env.check_single_holder(began)
    env.check_nothing_overwritten()
    if site == "there":
        _return_to_primary_site(env, log)
        env.check_single_holder(began)
        env.check_nothing_overwritten()


def wait_for_recovery(env: DisasterEnv, log: Log) -> str:
    """Let the operator act on the status until the cluster is healthy. Return the site that serves."""
    deadline = time.monotonic() + RECOVERY_TIMEOUT_SECONDS
    while (site := env.settled_site()) is None:
        if time.monotonic() > deadline:
            raise Violation(
                f"the cluster is not healthy after {RECOVERY_TIMEOUT_SECONDS:g} s\n{env.cluster.diagnostics()}"
            )
        if transcript := operator.respond(env):
            log(f"          {transcript}")
        _sleep(POLL_SECONDS)
    env.end_split_brain()
    return site


def _return_to_primary_site(env: DisasterEnv, log: Log) -> None:
    for _ in range(3):
        log(f"          {operator.move_to_primary_site(env)}")
        if wait_for_recovery(env, log) == "home":
            return
    raise Violation("all did not come home")


def _perform(env: DisasterEnv, action: Action) -> str:
    """Perform an action, unless it is impossible in the current state. Return the suffix for its log line."""
    lab = env.lab
    match action.kind:
        case "home off" | "off":
            for name in action.machines:
                if env.is_powered(name):
                    lab.power_off(name)
                _sleep(0.5 if action.detail == "one by one" else 0)
        case "home on" | "on":
            for name in action.machines:
                if not env.is_powered(name):
                    lab.power_on(name)
        case "kill":
            with suppress(LabError):  # The process may not be running.
                lab.machines[action.machines[0]].kill(action.detail if action.machines[0] != "w" else "store")
        case "cut":
            env.wan_link.cut(_DIRECTIONS[action.detail])
        case "heal":
            env.wan_link.heal()
        case "switchover":
            return _as_suffix(env.run_command("n1", "switchover", "shop").err if env.is_powered("n1") else "")
        case "look":
            return _as_suffix(operator.respond(env))
        case "wrong word":
            return _as_suffix(operator.confirm_wrongly(env))
        case "move":
            operator.start_move(env, action.detail)
        case "all back":
            for name in action.machines:
                if name == "line":
                    env.wan_link.heal()
                elif not env.is_powered(name):
                    lab.power_on(name)
                _sleep(1.0)
    return ""


def _as_suffix(transcript: str) -> str:
    return f": {transcript}" if transcript else ""


def _sleep(seconds: float) -> None:
    end = time.monotonic() + seconds
    until(lambda: time.monotonic() >= end, seconds + 5, "time to pass")
