"""Test the drill sandbox without a cluster.

A step that fails must report the reason, because the sandbox's log cannot be read afterwards.
"""

import os
import stat
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

import pytest

from hasys.features.drills.sandbox.agent_messages import DrillMessage, Failure, Outcome, Step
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
    return {item.name: item for item in play(cgroup, directory, objects, "--systemd") if isinstance(item, Step)}


def play(cgroup: Cgroup, directory: Path, objects: Sequence[pb.Object], *flags: str) -> list[DrillMessage]:
    content = api_pb2.ListResponse(objects=objects).SerializeToString()
    args = ("play", *flags, "--node", "n1", "--groups", "web", "--cgroup", str(cgroup.path), "--folder", str(directory))
    with subprocess.Popen(
        [sys.executable, "-P", "-m", "hasys.features.drills.sandbox", *args],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        process.stdin.write(b"%d\n%s" % (len(content), content))
        process.stdin.flush()  # The process exits when its input is closed.
        return [dataclass_json.decode(DrillMessage, line) for line in process.stdout]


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


def application(script: str, *, is_for_drills: bool = True) -> pb.Object:
    result = pb.Application(metadata=pb.Metadata(group="web", name="app"))
    result.spec.start.command.extend(["false"] if is_for_drills else ["sh", "-c", script])
    result.spec.restart.start_time.FromSeconds(0)
    result.spec.restart.backoff.FromSeconds(0)
    if is_for_drills:
        result.spec.drill.start.command.extend(["sh", "-c", script])
    return pb.Object(application=result)


def first_step(messages: Sequence[DrillMessage]) -> Step:
    assert isinstance(messages[0], Step), messages
    return messages[0]


def test_only_a_start_script_for_drills_can_make_the_drill_inconclusive(cgroup: Cgroup, tmp_path: Path) -> None:
    script = "echo no memory; exit 75"
    assert play(cgroup, tmp_path, [application(script)]) == [Failure("app: no memory")]
    assert first_step(play(cgroup, tmp_path, [application(script, is_for_drills=False)])).outcome == Outcome.FAILED


def test_start_script_for_drills_is_not_repeated(cgroup: Cgroup, tmp_path: Path) -> None:
    step = first_step(play(cgroup, tmp_path, [application("test -e /run/tried || { touch /run/tried; exit 1; }")]))
    assert step.outcome == Outcome.FAILED


@pytest.fixture
def kvm_device() -> Iterator[None]:
    """Give a machine without virtualization a null device of that name."""
    with ExitStack() as stack:
        if not (device := Path("/dev/kvm")).exists():
            os.mknod(device, stat.S_IFCHR | 0o600, os.stat(os.devnull).st_rdev)
            stack.callback(device.unlink)
        yield


@pytest.mark.usefixtures("kvm_device")
def test_sandbox_has_kvm_only_on_request(cgroup: Cgroup, tmp_path: Path) -> None:
    describe = "stat -c %t:%T:%u:%g:%a /dev/kvm"
    expected = subprocess.run(describe.split(), capture_output=True, text=True, check=True).stdout.strip()
    objects = [application(f'test "$({describe})" = {expected} && : <>/dev/kvm')]
    assert first_step(play(cgroup, tmp_path, objects, "--kvm")).outcome == Outcome.OK
    assert first_step(play(cgroup, tmp_path, objects)).outcome == Outcome.FAILED


def test_listed_monitors_are_skipped_except_a_proof(cgroup: Cgroup, tmp_path: Path) -> None:
    objects = [application("true")]
    objects[0].application.spec.drill.skip_monitors.extend(["listed", "proof"])
    for name in ("listed", "other", "proof"):
        monitor = pb.Monitor(metadata=pb.Metadata(group="web", name=name))
        monitor.spec.script.command.append("true")
        objects.append(pb.Object(monitor=monitor))
    objects[-1].monitor.spec.proof.SetInParent()
    outcomes = [item.outcome for item in play(cgroup, tmp_path, objects) if isinstance(item, Step)]
    assert outcomes == [Outcome.OK, Outcome.LEFT_OUT, Outcome.OK, Outcome.OK]
