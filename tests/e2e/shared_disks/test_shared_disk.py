"""Test that a shared disk with a web server on it is mounted only on the Active, through any fault (B3)."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from hasys.lab.cluster import CommandFailed, address_manifest, application_manifest, group_manifest
from hasys.lab.instruments import Probe
from hasys.lab.shell import run, until
from tests.proofs import proves
from tests.support.lab.disks import TwoKernelDisk
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster, disk_manifest
from tests.support.messages import english, has_message, pattern

pytestmark = pytest.mark.lab

VIP, PORT = "10.77.0.100", 8080
NGINX_CONFIG = """
daemon off; pid {directory}/nginx.pid; error_log {directory}/error.log; user root;
events {{}}
http {{ access_log {directory}/access.log; client_body_temp_path {directory}/body;
  server {{ listen {port}; root {directory}/html; }} }}
"""


@dataclass
class DiskCluster:
    """A running cluster whose group has a shared disk."""

    cluster: Cluster
    disk: TwoKernelDisk
    mount_point: Path
    web: Probe

    @property
    def active(self) -> str:
        return self.cluster.wait_redundant("web")

    def other_node(self, node: str) -> str:
        return next(n for n in self.cluster.nodes if n != node)

    def wait_mounted(self, node: str) -> None:
        until(lambda: self.disk.users() == (node,), 20, f"{node} alone to have the disk mounted")


@pytest.fixture(scope="module")
def env() -> Iterator[DiskCluster]:
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        disk = TwoKernelDisk(lab.record.data / "disk.img", [cluster.machine(n) for n in cluster.nodes])
        lab.on_close(disk.close)
        mount_point = lab.record.data / "shared"
        _populate(disk, mount_point)
        cluster.wait_ready()
        nginx = ["nginx", "-c", f"{mount_point}/nginx.conf", "-e", f"{mount_point}/error.log"]
        cluster.apply(
            group_manifest()
            + address_manifest(f"{VIP}/24")
            + disk_manifest(disk.device, str(mount_point), extra={"unmountTimeout": "2s", "killAfter": "1s"})
            + application_manifest(nginx, extra={"after": ["web-ip", "data"]})
        )
        cluster.wait_running("web")
        yield DiskCluster(cluster, disk, mount_point, lab.http_probe(VIP, PORT))


POPULATE_SCRIPT = """
mount "$1" "$2"; mkdir "$2/html"
printf %s "$3" > "$2/html/index.html"; printf %s "$4" > "$2/nginx.conf"
umount "$2"
"""


def _populate(disk: TwoKernelDisk, mount_point: Path) -> None:
    """Write the web server's files to the disk.

    The disk is mounted in a private namespace, so that a machine that starts meanwhile does not inherit the mount.
    """
    mount_point.mkdir()
    conf = NGINX_CONFIG.format(directory=mount_point, port=PORT)
    run(
        "unshare",
        "--mount",
        "sh",
        "-ec",
        POPULATE_SCRIPT,
        "fill",
        disk.device,
        str(mount_point),
        "from the shared disk",
        conf,
    )


@proves("S1b", "B3")
def test_b3_switchover_unmounts_on_source_before_mounting_on_target(env: DiskCluster) -> None:
    active = env.active
    env.wait_mounted(active)
    env.cluster.hasys("switchover", "web")
    env.wait_mounted(env.other_node(active))
    env.web.wait_answer(10)
    assert env.cluster.wait_running("web") == env.other_node(active)


@proves("S1b", "B3")
def test_b3_isolated_active_unmounts_by_itself_although_mount_is_busy(env: DiskCluster) -> None:
    active = env.active
    machine = env.cluster.machine(active)
    user = machine.spawn("sh", "-c", f"exec sleep 600 > {env.mount_point}/held")
    until(lambda: machine.processes("sleep"), 5, "the user of the mount")
    machine.drop()
    env.wait_mounted(env.other_node(active))
    assert user.wait(timeout=5) != 0
    env.web.wait_answer(10)
    env.cluster.restore()


@proves("A15")
def test_b3_lost_active_is_replaced_within_bound_that_includes_unmount_time(env: DiskCluster) -> None:
    active = env.active
    env.wait_mounted(active)
    bound = float(env.cluster.group("web")["failoverBound"].removesuffix("s"))
    assert bound >= 2
    env.cluster.lab.power_off(active)
    env.cluster.wait_running("web", env.other_node(active), timeout=bound + 5)
    env.wait_mounted(env.other_node(active))
    env.web.wait_answer(10)
    env.cluster.restore()


@proves("B11")
def test_b11_command_runs_on_node_and_is_recorded_in_history(env: DiskCluster) -> None:
    assert env.cluster.hasys("node", "exec", "n2", "--", "sh", "-c", "hostname; id -un") == "n2\nroot\n"
    with pytest.raises(
        CommandFailed,
        match=pattern(
            "placement.command_result",
            command="sh -c exit 7",
            node="n1",
            message=english("application.exit_status", status=7),
        ),
    ):
        env.cluster.hasys("node", "exec", "n1", "--", "sh", "-c", "exit 7")
    history = env.cluster.hasys("events", "--history")
    assert has_message(
        history,
        "placement.command_result",
        command="sh -c exit 7",
        node="n1",
        message=english("application.exit_status", status=7),
    )
    assert "admin" in history


@proves("A20")
def test_a20_command_file_moves_groups_of_its_node_once(env: DiskCluster, tmp_path: Path) -> None:
    active = env.active
    (tmp_path / "HA_MANUAL_FAILOVER.DAT").touch()
    watch_args = ("command-files", "--directory", str(tmp_path), "--node", active, "--once")
    assert has_message(
        env.cluster.hasys(*watch_args),
        "command_file.operation_done",
        operation=english("operation_name.of_group", action=english("operation_name.switchover"), group="web"),
    )
    assert env.cluster.wait_running("web") == env.other_node(active)
    assert has_message(
        (tmp_path / "HA_MANUAL_FAILOVER.DAT.result").read_text(),
        "command_file.operation_done",
        operation=english("operation_name.of_group", action=english("operation_name.switchover"), group="web"),
    )
    assert env.cluster.hasys(*watch_args) == ""
