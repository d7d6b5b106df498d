"""A simulated operator who reads ``hasys status``, knows which machines have power, and can phone the other site.

Correct commands resolve the situations that the cluster must not resolve by itself. A wrong confirmation is the mistake
of an operator who did not phone first.
"""

import re
import time

from hasys.lab.cluster import group_of
from hasys.lab.feed import Status
from tests.e2e.randomized.disasters.environment import GROUP, DisasterEnv
from tests.e2e.randomized.disasters.schedule import PRIMARY_SITE_MEMBERS, REMOTE_NODE
from tests.support.lab.remote_site import REMOTE_SITE
from tests.support.messages import has_message, pattern

AWAITING_CONFIRMATION = "placement.remote_takeover_possible"


def respond(env: DisasterEnv) -> str:
    """Check the status and run at most one command. Return its transcript, or an empty string if none was needed."""
    remote, primary = env.status(REMOTE_NODE), _primary_site_status(env)
    if contested := next((s for s in (primary, remote) if s is not None and s["cluster"]["rival"]), None):
        node = _powered_primary_site_node(env) if contested is primary else REMOTE_NODE
        return _run(env, node, "cluster", "site", "yield", node, "--yes")
    for status, site, name in ((primary, "home", ""), (remote, "there", REMOTE_SITE)):
        if status is not None and _is_serving(status) and status["cluster"]["behind"] and _is_led_by(status, name):
            return _run(env, REMOTE_NODE if site == "there" else _powered_primary_site_node(env), *move_arguments(site))
    if _is_serving(primary) or _is_serving(remote):
        return ""
    if (
        primary is not None
        and primary["cluster"]["quorum"]
        and has_message(group_of(primary, GROUP)["reason"], AWAITING_CONFIRMATION)
    ):
        return (
            ""
            if _is_led_by(remote, REMOTE_SITE)
            else _run(env, _powered_primary_site_node(env), "cluster", "site", "confirm", "--yes")
        )
    if (
        env.is_powered(REMOTE_NODE)
        and not any(map(env.is_powered, PRIMARY_SITE_MEMBERS))
        and not _is_led_by(remote, REMOTE_SITE)
    ):
        return _recover(env, REMOTE_NODE)
    successor = (
        remote["cluster"]["heir"] if remote is not None else primary["cluster"]["heir"] if primary is not None else ""
    )
    if successor == REMOTE_NODE and not env.is_powered(REMOTE_NODE) and (name := _powered_primary_site_node(env)):
        return _recover(env, name)
    return ""


def confirm_wrongly(env: DisasterEnv) -> str:
    """Declare that a running site is down, if it is unreachable. Both sites may serve from then on."""
    remote, primary = env.status(REMOTE_NODE), _primary_site_status(env)
    if _is_serving(primary) and remote is not None and not remote["cluster"]["quorum"]:
        env.begin_split_brain()
        return _recover(env, REMOTE_NODE)
    if (
        _is_led_by(remote, REMOTE_SITE)
        and primary is not None
        and has_message(group_of(primary, GROUP)["reason"], AWAITING_CONFIRMATION)
    ):
        env.begin_split_brain()
        return _run(env, _powered_primary_site_node(env), "cluster", "site", "confirm", "--yes")
    return ""


def move_to_primary_site(env: DisasterEnv) -> str:
    """Run the command that moves all groups back to the primary site, and return its transcript."""
    return _run(env, REMOTE_NODE, *move_arguments("home"))


def start_move(env: DisasterEnv, site: str) -> None:
    """Start a site move in the background, so that later actions can interrupt it."""
    if node := REMOTE_NODE if env.is_powered(REMOTE_NODE) else _powered_primary_site_node(env):
        machine = env.lab.machines[node]
        machine.spawn(*env.cluster.command(*move_arguments(site)))


def move_arguments(site: str) -> tuple[str, ...]:
    """Return the arguments of the command that moves all groups to a site."""
    return "cluster", "site", "move", REMOTE_SITE if site == "there" else "n1", "--yes", "--stop-time", "30s"


def _recover(env: DisasterEnv, node: str) -> str:
    """Run ``hasys cluster site recover``, on another node if it asks for that, and check the announced loss."""
    config = str(env.cluster.folder / node / "node.yaml")
    transcript = _run(env, node, "cluster", "site", "recover", "--config", config, "--yes", "--others-are-off")
    if other := re.search(pattern("site_recovery.other_member_first", node=re.compile(r"(\w+)")), transcript):
        return _recover(env, other[1])
    if node == REMOTE_NODE:
        env.check_announced_loss(transcript)
    return transcript


def _run(env: DisasterEnv, node: str, *argv: str) -> str:
    """Run a command on a node. Return a transcript of the command and its output, and add it to the log."""
    if not node:
        return ""
    result = env.run_command(node, *argv, timeout=400.0)
    transcript = f"{node}# hasys {' '.join(argv[:3])}: exit {result.status}: {result.err.strip()} {result.out.strip()}"
    env.command_log.append(f"{time.strftime('%H:%M:%S')} {transcript}")
    return transcript


def _primary_site_status(env: DisasterEnv) -> Status | None:
    """Return the status as seen at the primary site, preferably by a member that has quorum."""
    statuses = [status for name in PRIMARY_SITE_MEMBERS if (status := env.status(name)) is not None]
    return next((status for status in statuses if status["cluster"]["quorum"]), statuses[0] if statuses else None)


def _powered_primary_site_node(env: DisasterEnv) -> str:
    return next((name for name in PRIMARY_SITE_MEMBERS[:2] if env.is_powered(name)), "")


def _is_serving(status: Status | None) -> bool:
    return status is not None and bool(status["cluster"]["quorum"]) and group_of(status, GROUP)["phase"] == "Running"


def _is_led_by(status: Status | None, site: str) -> bool:
    return status is not None and bool(status["cluster"]["quorum"]) and status["cluster"]["home"] == site
