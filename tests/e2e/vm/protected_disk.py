"""A guest step (tests/e2e/vm/steps.py) that runs the disk steps of ``hasys protect``: ``protected_disk VERB VALUE``.

The value is a directory for ``find``, and otherwise a disk as JSON. The result is printed as one line of JSON.
"""

import json
from dataclasses import asdict
from unittest.mock import patch

from hasys.features.protect.steps.services import disk_handover, disk_search
from hasys.features.protect.steps.services.handback_outcome import Outcome
from hasys.model.service_protection import DataDisk, Handback
from hasys.util import dataclass_json


def step(verb: str, value: str) -> None:
    """Run the step. tests/e2e/vm/steps.py calls this function by name."""
    if verb == "find":
        print(json.dumps([asdict(found) for found in disk_search.find_disks([value], (), ())]))
        return
    disk = dataclass_json.decode(DataDisk, value.encode())
    with patch.object(disk_handover, "systemctl"):  # The guests have no systemd.
        if verb == "take":
            disk_handover.take_over(disk)
        elif verb == "return":
            disk_handover.hand_back(Handback("store", "", (), (), disks=(disk,)), Outcome(""))
    print(json.dumps(asdict(disk_search.view_disk(disk))))
