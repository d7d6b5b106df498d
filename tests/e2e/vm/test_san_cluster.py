"""A whole cluster on a SAN, as a pair with an arbiter and with a witness. Run with ``make vm-test``."""

import json
from collections.abc import Iterator
from contextlib import suppress

import pytest

from hasys.lab.shell import until
from tests.e2e.vm.drbd_cluster import status_json
from tests.e2e.vm.guests import SLOW_TIMEOUT
from tests.e2e.vm.san_cluster import (
    SanClusterEnv,
    SanPairEnv,
    assert_intact,
    cluster_with_disks,
    for_each_disk,
    group_status,
    wait_for_mounts,
    wait_for_redundancy,
    write,
)
from tests.e2e.vm.san_guests import PATHS, REFUSED_WRITE, SanEnv
from tests.support.messages import has_message

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(2400),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]

pair_only = pytest.mark.parametrize("env", [SanPairEnv], ids=["pair"], indirect=True)


@pytest.fixture(scope="module", params=[SanPairEnv, SanClusterEnv], ids=["pair", "witness"])
def env(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[SanClusterEnv]:
    with cluster_with_disks(tmp_path_factory.mktemp("san"), request.param) as env:
        yield env


def test_active_that_is_paused_past_a_failover_writes_no_block(env: SanClusterEnv) -> None:
    old, new = wait_for_redundancy(env)
    assert len(env.read_keys(new)) == len(PATHS)
    write(env, old, "synced", sync=True)
    write(env, old, "cached", sync=False)
    env.guests[old].qmp("stop")
    wait_for_mounts(env, new)
    write(env, new, "new", sync=True)
    for_each_disk(env, new, "fsfreeze --freeze")
    contents = env.lun.read_bytes()
    console = env.read_console(old)
    env.guests[old].qmp("cont")
    with suppress(TimeoutError):  # The watchdog may reset the node first.
        env.guests[old].sh("touch /srv/xfs/late; sync", timeout=20, check=False)
    env.wait_for_unmount(old)
    changed = env.blocks_changed_since(contents)
    for_each_disk(env, new, "fsfreeze --unfreeze")
    assert changed == 0
    assert REFUSED_WRITE.search(env.read_console(old), len(console))
    env.start_if_reset(old)
    assert wait_for_redundancy(env) == (new, old)
    env.hasys("switchover", "store", "--to", old, timeout=SLOW_TIMEOUT)
    assert_intact(env, old, "synced")
    assert_intact(env, old, "new")


def test_group_is_not_redundant_while_the_standby_has_no_path(env: SanEnv) -> None:
    active, standby = wait_for_redundancy(env)
    env.set_paths(standby, *PATHS, up=False)
    try:
        until(lambda: group_status(env).get("redundant") is False, SLOW_TIMEOUT, "the loss of redundancy", every=2.0)
        assert has_message(env.hasys("status"), "shared_disk.no_path")
        write(env, active, "alone", sync=True)
    finally:
        env.set_paths(standby, *PATHS, up=True)
    assert wait_for_redundancy(env) == (active, standby)


def test_group_leaves_an_active_without_paths(env: SanClusterEnv) -> None:
    old, new = wait_for_redundancy(env)
    write(env, old, "before", sync=True)
    env.set_paths(old, *PATHS, up=False)
    wait_for_mounts(env, new)
    assert_intact(env, new, "before")
    env.set_paths(old, *PATHS, up=True)
    env.start_if_reset(old)
    env.wait_paths(old, len(PATHS))


@pair_only
def test_path_that_is_added_again_fails_no_write(env: SanClusterEnv) -> None:
    """The new session has another ID, so the storage does not know it as registered."""
    active, standby = wait_for_redundancy(env)
    env.count_refused_writes(active)
    env.log_out(active, 1)
    env.wait_paths(active, 1)
    writer = "while test -e /run/write; do dd if=/dev/zero of=/srv/xfs/busy count=8 conv=fsync; done"
    env.sh(active, f"touch /run/write; setsid sh -c '{writer}' >/dev/null 2>&1 </dev/null &")
    env.log_in(active, 1)
    env.wait_paths(active, len(PATHS))
    env.sh(active, "rm /run/write")
    write(env, active, "added", sync=True)
    assert env.count_refused_writes(active) == 0
    assert wait_for_redundancy(env) == (active, standby)


@pair_only
@pytest.mark.parametrize("keeps_reservations", [True, False], ids=["kept", "forgotten"])
def test_restart_of_the_storage_loses_no_synced_file(env: SanClusterEnv, keeps_reservations: bool) -> None:
    active, _ = wait_for_redundancy(env)
    prefix, keys = f"restart{keeps_reservations}", env.read_keys(active)
    write(env, active, prefix, sync=True)
    env.restart_storage(keeps_reservations=keeps_reservations)
    env.wait_paths(active, len(PATHS))
    assert env.read_keys(active) == (keys if keeps_reservations else [])
    write(env, active, f"after{keeps_reservations}", sync=True)
    assert_intact(env, active, prefix)
    if not keeps_reservations:
        until(
            lambda: has_message(status_json(env), "shared_disk.reservation_absent"), SLOW_TIMEOUT, "a warning", every=2
        )


@pytest.mark.parametrize("env", [SanClusterEnv], ids=["witness"], indirect=True)
def test_deleting_a_stopped_group_releases_the_lun(env: SanEnv) -> None:
    env.hasys("stop", "store", timeout=SLOW_TIMEOUT)
    assert env.read_keys("n1")
    deleted = json.loads(env.hasys("config", "delete", "group", "store", "-o", "json", timeout=SLOW_TIMEOUT))
    assert (env.read_keys("n1"), deleted["warnings"]) == ([], [])
