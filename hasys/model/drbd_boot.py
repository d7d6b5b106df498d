"""Make the unit of a volume bring it up unconnected, so that the agent can compare the disk first. No I/O is done here.

The unit connects as before whenever no agent will start, and if it cannot bring the volume up in this way.
"""

import re
from pathlib import Path

from hasys.model.mount_table import HOLD_DIRECTORY, POSTPONEMENT_PREFIX
from hasys.model.value_class import value_class

_PROGRAM_PATH = "/usr/local/sbin:/usr/sbin:/usr/bin:/sbin:/bin:/lib/drbd:/usr/local/lib/drbd"
"""The search path for the commands of ``drbdadm``. Those of DRBD 8.4 are in a directory of their own."""
_PLAIN_WORD = re.compile(r"[\w/.@:+-]+")


@value_class
class AgentStart:
    """How a unit can tell that a node's agent will start."""

    instance: str
    link: Path
    """Exists while the node's service is enabled."""
    standalone_marker: Path
    """Exists while that service is kept from starting."""


def postpone_connection(unit: str, resource: str, agent: AgentStart) -> str:
    """Return the text of a unit with its ``drbdadm adjust`` replaced, and otherwise unchanged.

    The ``drbdadm`` of DRBD 8.4 has no ``--skip-net``, and that of DRBD 9 then omits the peers, which a later
    ``drbdadm connect`` needs. The unit therefore runs what ``drbdadm up`` would, except the connection.
    """
    words = (resource, agent.instance, str(agent.link), str(agent.standalone_marker))
    if not all(map(_PLAIN_WORD.fullmatch, words)):  # Both systemd and the shell would interpret the others.
        return unit
    mark, adjust = f"{HOLD_DIRECTORY}/{POSTPONEMENT_PREFIX}{resource}", f"drbdadm adjust {resource}"
    steps = (
        f"test -e {agent.link}",
        f"test ! -e {agent.standalone_marker}",
        f"mkdir -p {HOLD_DIRECTORY}",
        f"echo {agent.instance} >{mark}",
        f'drbdadm --dry-run up {resource} | grep -v "^[^ ]* connect " | env PATH={_PROGRAM_PATH} sh -e',
        f"drbdadm dstate {resource}",
    )
    ending = f" || {{ rm -f {mark}; exec {adjust}; }}'"
    line = f"ExecStart=/bin/sh -c '{' && '.join(steps)}{ending}"
    pattern = rf"(?m)^ExecStart=(?:{re.escape(adjust)}|/bin/sh -c 'test -e .*{re.escape(ending)})$"
    return re.sub(pattern, lambda _: line, unit)
