"""Test migrating a cluster from a source installation to the package, node by node, without downtime."""

import re
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from hasys.lab.instruments import Probe
from tests.e2e.install import doc_commands, machines, root_filesystems, source_install
from tests.e2e.install.machines import ADDRESSES, MachineSet
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(3600)]

ADDRESS = "192.0.2.100"
HASYS = "cd hasys && .venv/bin/hasys"
CONTEXT = "--context shop/client/client.yaml"
INSTALLED_HASYS = "hasys --context hasys/shop/client/client.yaml"


@pytest.fixture(scope="module")
def source_cluster(packages: Sequence[Path]) -> Iterator[MachineSet]:
    """Yield three machines that were set up according to the README of the old version."""
    root = root_filesystems.ensure_rootfs(source_install.SUITE, packages)
    with machines.boot_machines(root, packages, layer=source_install.build_layer(root)) as machine_set:
        n1 = machine_set.machines["n1"]
        members = [f"--node {name}={ADDRESSES[name].partition('/')[0]}" for name in ("n1", "n2")]
        witness = f"--witness w={ADDRESSES['w'].partition('/')[0]}"
        n1.run(f"{HASYS} init --cluster shop {' '.join(members)} {witness} --out shop")
        for name, machine in machine_set.machines.items():
            if machine is not n1:
                archive = n1.machine.run("sh", "-c", f"tar -C /root/hasys -c shop/{name} | base64")
                machine.machine.run("sh", "-c", "base64 -d | tar -C /root/hasys -x", feed=archive)
            machine.run(f"{HASYS} install --config shop/{name}/node.yaml --start")
        # The old version refuses it at first.
        machine_set.run_until_success("n1", f"{HASYS} {CONTEXT} apply -f examples/web.yaml --wait")
        yield machine_set


def run_with_suggested_lease(machine_set: MachineSet, name: str, command: str) -> None:
    """Run a command. If this computer starts the guard too slowly, follow "Finish an upgrade that stopped"."""
    result = machine_set.machines[name].run(command, check=False)
    print(result.output)
    if result.status == 0:
        return
    assert has_message(result.output, "renew.guard_start_too_slow"), result.output
    timing = re.findall(r"'(timing: \{ttl: \d+s\})'", result.output)[-1]
    manifest = f"{{apiVersion: hasys/v1, kind: Cluster, metadata: {{name: shop}}, spec: {{{timing}}}}}"
    machine_set.machines["n1"].run(f"echo '{manifest}' | {INSTALLED_HASYS} apply -f -")
    print(machine_set.machines[name].run(command).output)


@pytest.mark.page("advanced/upgrade-and-rollback.md", "Switch from a clone to the package")
def test_each_member_migrates_to_the_package_without_packet_loss(source_cluster: MachineSet) -> None:
    probe: Probe = source_cluster.lab.probe(ADDRESS)
    probe.wait_answer(10)
    commands = doc_commands.read_commands("docs/advanced/upgrade-and-rollback.md", "Switch from a clone to the package")
    start = time.monotonic()
    for name in ("w", "n2", "n1"):
        for line in commands:  # The page shows the commands for n1.
            run_with_suggested_lease(source_cluster, name, line.text.replace("n1", name))
        source_cluster.machines[name].run("rm -r hasys/.venv")
    outage = probe.outage(start, time.monotonic() - 1)
    assert outage.asked
    assert outage.lost == 0, f"{outage.lost} of {outage.asked} questions were lost"
    for name, machine in source_cluster.machines.items():
        assert "hasys/.venv" not in machine.run("ps -eo args").output, name
    assert "web-app" in source_cluster.machines["n1"].run(f"{INSTALLED_HASYS} config get all -o name").output
