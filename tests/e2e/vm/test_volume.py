"""D1: ``hasys data volume`` creates a replicated volume from bare disks, grows it and verifies it.

Run with ``make vm-test``. tests/e2e/vm/volume_harness.py describes the setup.
"""

from collections.abc import Iterator
from dataclasses import replace

import pytest

from hasys.model.drbd_volume_config import from_resource_file, render_resource_file
from tests.e2e.vm.drbd_guests import DrbdEnv
from tests.e2e.vm.guests import NODES
from tests.e2e.vm.volume_harness import append_line, create_volume, run_data_command, run_volume_command, two_guests
from tests.proofs import proves
from tests.support.messages import english, has_message

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]


class ResizableEnv(DrbdEnv):
    """Guests whose disks can grow while they run."""

    PREFER_UML = False


@pytest.fixture(scope="module")
def env(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DrbdEnv]:
    with two_guests(tmp_path_factory.mktemp("volume"), ResizableEnv) as env:
        yield env


@proves("D1", "B2")
def test_d1_volume_is_created_from_two_bare_disks(env: DrbdEnv) -> None:
    create_volume(env)
    rows = [line.split() for line in run_data_command("status").output.splitlines()[1:]]
    connection = "Connected" if env.drbd_version("n1") == 8 else "Established"
    assert rows == [
        ["r0", name, role, "UpToDate", connection, "-", "-"]
        for name, role in zip(NODES, ("Primary", "Secondary"), strict=True)
    ]
    append_line(env, "n1", "first")


@proves("D1")
def test_d1_drbd_9_tools_accept_resource_file_and_disable_auto_promote(env: DrbdEnv) -> None:
    plan = from_resource_file(env.sh("n1", "cat /etc/drbd.d/r0.res"))
    assert plan is not None
    env.sh("n1", "cat >/run/nine.res", stdin=render_resource_file(replace(plan, drbd=9)))
    output = env.sh("n1", "DRBD_DRIVER_VERSION_OVERRIDE=9.1.0 drbdadm -c /run/nine.res --dry-run up r0 2>/dev/null")
    assert "drbdsetup new-resource r0 0 --auto-promote=no" in output


@proves("D1")
def test_d1_volume_grows_while_in_use(env: DrbdEnv) -> None:
    refused = run_volume_command("grow", "r0")
    assert has_message(refused.stderr, "volume_workflow.size_unchanged"), refused.output
    for name in NODES:
        env.guests[name].qmp("block_resize", device="d1", size=96 << 20)
    grown = run_volume_command("grow", "r0")
    assert grown.exit_code == 0, grown.output
    assert int(env.sh("n1", "df --output=size -m /srv/data | tail -1")) > 75


@proves("D1")
def test_d1_verify_finds_differing_block_and_repairs_it_from_active(env: DrbdEnv) -> None:
    env.wait_disks("n1", "UpToDate/UpToDate")
    env.sh("n2", "head -c4096 /dev/urandom | dd of=/dev/vdb bs=4096 seek=15000 conv=notrunc oflag=direct")
    assert has_message(
        run_data_command("verify", "r0").stderr, "volume_workflow.replicas_differ", volume="r0", amount="4KiB"
    )
    repaired = run_data_command("verify", "r0", "--repair")
    assert repaired.exit_code == 0, repaired.output
    assert run_data_command("verify", "r0").stdout == english("volume_workflow.replicas_identical", volume="r0") + "\n"
