"""Have udev register a new path to a reserved LUN before multipathd hears of it.

Multipath does not repeat a refused write on another path, so an unregistered path in the map would fail the file
system. udev runs ``python -m hasys.resources.volume.late_paths NODE KEY``, and only then announces the device. Safety
does not depend on the rule, and a rule with an outdated key does nothing.
"""

import sys
from pathlib import Path

from hasys.linux.disks import reservation
from hasys.util.files import replace_file
from hasys.util.installation import lasting_python

RULES_DIRECTORY = Path("/run/udev/rules.d")


def write_rule(wwid: str, key: int) -> None:
    """Register new paths to the LUN with this ID for as long as ``key`` holds it. Raise ``OSError`` on failure.

    The kernel prints a globally unique ID as a prefix and hexadecimal digits, so it needs no quoting.
    """
    RULES_DIRECTORY.mkdir(parents=True, exist_ok=True)
    rule = (
        f'ACTION=="add", SUBSYSTEM=="block", ENV{{DEVTYPE}}=="disk", ATTRS{{wwid}}=="{wwid}", '
        f"RUN+=\"'{lasting_python()}' -I -m hasys.resources.volume.late_paths $devnode {key}\"\n"
    )
    replace_file(_rule_file(wwid), rule.encode(), 0o644, durable=False)


def remove_rule(wwid: str) -> None:
    _rule_file(wwid).unlink(missing_ok=True)


def _rule_file(wwid: str) -> Path:
    return RULES_DIRECTORY / f"90-hasys-{wwid}.rules"


if __name__ == "__main__":
    sys.exit(reservation.execute("admit", sys.argv[1:2], sys.argv[1:2], key=int(sys.argv[2])).get("error"))
