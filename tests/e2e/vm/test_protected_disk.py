"""``hasys protect`` recognizes a logical volume on a multipath LUN, and ``hasys unprotect`` returns it writable."""

import json
from collections.abc import Iterator
from typing import Any

import pytest

from tests.e2e.vm.guests import missing_prerequisite
from tests.e2e.vm.san_guests import FILE_SYSTEMS, SanEnv
from tests.support.messages import has_message

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(2400),
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]


@pytest.fixture(scope="module")
def env(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SanEnv]:
    if unmet := missing_prerequisite():
        pytest.skip(unmet)
    env = SanEnv(tmp_path_factory.mktemp("san"))
    try:
        env.boot()
        yield env
    finally:
        env.close()


def call(env: SanEnv, name: str, verb: str, value: str) -> Any:
    output, status = env.run_step(name, "protected_disk", verb, value)
    assert status == 0, output
    return json.loads(output.splitlines()[-1])


def mount_new_file_system(env: SanEnv, fs: str) -> str:
    """Mount it on n1 through a line with its UUID, and return that line."""
    env.create_file_system("n1", fs)
    uuid = env.sh("n1", f"blkid -p -s UUID -o value /dev/san/{fs}").strip()
    line = f"UUID={uuid} /srv/{fs} {fs} noatime,_netdev,nofail 0 0"
    env.sh("n1", f"udevadm trigger --settle /dev/san/{fs} && echo {line} >/etc/fstab && mkdir -p /srv/{fs}")
    env.sh("n1", f"mount /srv/{fs} && mkdir /srv/{fs}/data && echo before >/srv/{fs}/data/file")
    return line


@pytest.mark.parametrize("fs", FILE_SYSTEMS)
def test_disk_is_recognized_taken_over_and_returned_on_the_other_node(env: SanEnv, fs: str) -> None:
    line = mount_new_file_system(env, fs)
    env.sh("n2", f"echo {line} >/etc/fstab")

    (found,) = call(env, "n1", "find", f"/srv/{fs}/data")

    assert (found["is_on_san"], found["obstacle"]) == (True, "")
    assert found["disk"]["device"].startswith("/dev/disk/by-id/dm-uuid-LVM-")
    assert found["identity"].startswith("naa.")
    disk = json.dumps(found["disk"])
    assert call(env, "n2", "view", disk) == {"identity": found["identity"], "is_in_use": False, "obstacle": ""}
    assert call(env, "n1", "view", disk)["is_in_use"]
    for name in ("n1", "n2"):
        assert not call(env, name, "take", disk)["is_in_use"]
        assert env.sh(name, "findmnt --fstab -n || true").strip() == ""
    env.step("n1", "start", fs, str(next(env.epochs)), "Auto")
    env.step("n1", "stop", fs)
    assert env.read_keys("n2")

    call(env, "n2", "return", disk)

    assert not env.read_keys("n2")
    env.sh("n2", f"echo after >>/srv/{fs}/data/file && sync /srv/{fs}/data/file && umount /srv/{fs} && mount /srv/{fs}")
    assert env.sh("n2", f"cat /srv/{fs}/data/file && umount /srv/{fs}").split() == ["before", "after"]


def test_volume_that_the_other_node_would_map_wrongly_is_not_shared(env: SanEnv) -> None:
    mount_new_file_system(env, "ext4")
    env.sh("n1", "lvextend -q -L +4M san/ext4")
    (found,) = call(env, "n1", "find", "/srv/ext4")
    assert call(env, "n2", "view", json.dumps(found["disk"]))["identity"] not in ("", found["identity"])

    env.sh("n1", "modprobe dm_snapshot && lvcreate -q -s -L 4M -n before san/ext4")
    assert has_message(call(env, "n1", "find", "/srv/ext4")[0]["obstacle"], "protect_disk.layers")
