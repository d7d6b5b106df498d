"""Test that a fence undoes every kind of resource completely, or that the manual says what remains."""

import re
from pathlib import Path

import anyio
import pytest

from hasys.api.schema.kinds import RESOURCE_KINDS
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.driver import (
    AddressTarget,
    CgroupTarget,
    DriverContext,
    FuseTarget,
    MountTarget,
    ResourceInstance,
    StopTarget,
)
from hasys.resources.registry import DriverFactory
from hasys.resources.systemd_unit.systemctl import Systemctl
from tests import ROOT
from tests.proofs import proves
from tests.support.reconciler.fakes import FakeAddresses, FakeMounts
from tests.support.resources.examples import example_resource
from tests.support.resources.node_services import FakeNodeServices

AFTER_A_FENCE: dict[str, tuple[set[type], str]] = {
    "VirtualIP": ({AddressTarget}, ""),
    "Application": ({CgroupTarget}, ""),
    "Database": ({CgroupTarget}, ""),
    "PostgreSQL": ({CgroupTarget}, ""),
    "Pooler": ({CgroupTarget}, ""),
    "SystemdUnit": ({CgroupTarget}, ""),
    "ScheduledJobs": ({CgroupTarget}, ""),
    "SharedDisk": ({MountTarget}, ""),
    "ReplicatedVolume": ({MountTarget}, ""),
    "Command": ({CgroupTarget}, "A fence skips `undo`, so the changes of the command remain on that node"),
    "Delay": (set(), ""),
    "ReplicatedDirectory": ({FuseTarget, CgroupTarget}, ""),
    "ConfigFile": (set(), ""),
    "Share": (set(), ""),
    "DnsName": (set(), "After a fence, the record stays unchanged"),
    "NetbiosName": (set(), "After a fence, the WINS record stays"),
    "OcfResource": ({CgroupTarget, StopTarget}, "Until `stop` succeeds, the resource stays active on that node"),
    "LoadBalancer": (set(), "A fence leaves its rules on that node"),
}
"""For each kind, the fence targets that its driver gives the guard, and what a fence leaves behind on the node.

The second item is a quotation from docs/reference/resources.md.
"""
HINT = "a fence undoes addresses, processes and mounts alone: docs/development/README.md, 'What a fence undoes'"


@proves("S1b")
@pytest.mark.parametrize("kind", RESOURCE_KINDS)
def test_fence_undoes_resource_or_manual_says_what_remains(kind: str, tmp_path: Path) -> None:
    assert kind in AFTER_A_FENCE, f"what does a fence leave of a {kind}? {HINT}"
    targets, remains = AFTER_A_FENCE[kind]
    factory = DriverFactory(
        Cgroup(tmp_path), FakeAddresses([]), RuntimeRecords(tmp_path), OutputFiles(tmp_path), FakeMounts([]),
        Systemctl(), FakeNodeServices(),
    )  # fmt: skip
    context = DriverContext(
        ResourceInstance("n1", "web", "it", 1), anyio.lowlevel.checkpoint, lambda: None, lambda *_: None
    )
    assert {type(target) for target in factory.create(example_resource(kind), context).fence_targets()} == targets
    manual = re.sub(r"\s+", " ", (ROOT / "docs/reference/resources.md").read_text("utf-8"))
    assert remains in manual, "docs/reference/resources.md does not say it"
