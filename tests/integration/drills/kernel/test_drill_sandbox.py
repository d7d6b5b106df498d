"""Test the drill sandbox without a cluster.

A step that fails must report the reason, because the sandbox's log cannot be read afterwards.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.features.drills.sandbox.agent_messages import DrillMessage, Outcome, Step
from hasys.resources.application.cgroup import Cgroup, node_cgroup_path
from hasys.util import dataclass_json
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(200),
    proves("A25"),
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
    pytest.mark.skipif(not Path("/usr/lib/systemd/systemd").exists(), reason="needs systemd"),
]
CREATE_UNITS_SCRIPT = """
cd /run/systemd/system
printf '[Service]\\nExecStart=/bin/sh -c "echo FATAL: no licence for this host; exit 3"\\n' >drill-dies.service
printf '[Unit]\\nRequires=drill-other.service\\n[Service]\\nExecStart=/bin/sleep 1000\\n' >drill-lives.service
printf '[Service]\\nExecStart=/bin/sleep 1000\\n' >drill-other.service
echo wal >{archive}
systemctl daemon-reload
"""


@pytest.fixture
def cgroup() -> Iterator[Cgroup]:
    test_cgroup = Cgroup(node_cgroup_path(f"test-{os.getpid()}"))
    yield test_cgroup
    test_cgroup.kill()


def run_drill(cgroup: Cgroup, directory: Path, *objects: pb.Object) -> dict[str, Step]:
    """Run a drill of ``objects``, and return the result of each step by name."""
    content = api_pb2.ListResponse(objects=objects).SerializeToString()
    args = ("play", "--systemd", "--node", "n1", "--groups", "web", "--cgroup", str(cgroup.path), "--folder", directory)
    with subprocess.Popen(
        [sys.executable, "-P", "-m", "hasys.drill", *args], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        process.stdin.write(b"%d\n%s" % (len(content), content))
        process.stdin.flush()  # The process exits when its input is closed.
        messages: list[DrillMessage] = [dataclass_json.decode(DrillMessage, line) for line in process.stdout]
    return {message.name: message for message in messages if isinstance(message, Step)}


@pytest.mark.deep
def test_service_that_dies_after_start_fails_with_its_own_output(cgroup: Cgroup, tmp_path: Path) -> None:
    """A second service runs along with its dependency, and writes outside of the data directory are discarded."""
    archive = Path("/var/tmp") / f"drill-{os.getpid()}"
    command = pb.CommandStep(metadata=pb.Metadata(group="web", name="units"))
    command.spec.run.command.extend(["sh", "-ec", CREATE_UNITS_SCRIPT.format(archive=archive)])
    objects = [pb.Object(command=command)]
    for name in ("dies", "lives"):
        unit = pb.SystemdUnit(metadata=pb.Metadata(group="web", name=name))
        unit.spec.unit, unit.spec.restart.retries = f"drill-{name}.service", 0
        unit.spec.after.append("units")
        unit.spec.check_interval.FromMilliseconds(100)
        unit.spec.restart.start_time.FromMilliseconds(10)
        objects.append(pb.Object(systemd_unit=unit))
    steps = run_drill(cgroup, tmp_path, *objects)
    assert {name: step.outcome for name, step in steps.items()} == {
        "units": Outcome.OK,
        "dies": Outcome.FAILED,
        "lives": Outcome.OK,
    }
    assert "FATAL: no licence for this host" in steps["dies"].message
    assert not archive.exists()
