"""Test the move from a real Patroni with ``hasys config import``, which restarts the database."""

import pytest
import yaml

from hasys.lab.shell import LabError, until
from tests.support.lab.environment import VIP
from tests.support.lab.patroni import GROUP, TIMEOUT_SECONDS, PatroniLab, Setup, Writer, patroni_lab
from tests.support.messages import pattern

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(900)]
ROLE_FILE = "/var/lib/postgresql/role"


def import_with_address(patroni: PatroniLab) -> str:
    options = ("--dynamic=-", "--node=n1", "--node=n2", "--leader=n1", f"--address={VIP}/24")
    command = patroni.cluster.command("config", "import", "patroni", patroni.config, *options)
    return patroni.machines["n1"].run(*command, feed=patroni.patronictl("show-config"), timeout=TIMEOUT_SECONDS)


def reconfigure(patroni: PatroniLab) -> None:
    """Do what the refusal advises, and add a callback that records the role."""
    for machine in patroni.machines.values():
        config = yaml.safe_load(machine.run("cat", patroni.config))
        config["postgresql"]["listen"] = "0.0.0.0:5432"
        config["postgresql"]["callbacks"] = {"on_role_change": f"/bin/sh -c 'echo $1 >{ROLE_FILE}'"}
        machine.run("tee", patroni.config, feed=yaml.safe_dump(config))
    patroni.patronictl("reload", GROUP, "--force")
    file = f"{patroni.config_dir}/postgresql.conf"
    until(
        lambda: all("'0.0.0.0'" in machine.run("cat", file) for machine in patroni.machines.values()),
        TIMEOUT_SECONDS,
        "Patroni to write the setting",
        every=0.3,
    )


def test_imported_cluster_is_redundant_and_serves_its_virtual_ip() -> None:
    """The servers listen on the addresses of their nodes, and have their sockets in the data directory."""
    with patroni_lab(Setup(is_debian=False, listens_on_all=False)) as patroni:
        with pytest.raises(LabError, match=pattern("import_patroni.address_not_served")):
            import_with_address(patroni)
        reconfigure(patroni)
        manifest = import_with_address(patroni)
        for node in ("n2", "n1"):
            patroni.machines[node].run("systemctl", "disable", "--now", patroni.unit, timeout=TIMEOUT_SECONDS)
        patroni.cluster.apply(manifest)
        patroni.wait_managed_by_hasys()
        direct = Writer(patroni, "direct", f"{VIP}:5432", watches=False)
        patroni.cluster.hasys("switchover", GROUP, "--to", "n2", timeout=TIMEOUT_SECONDS)
        patroni.wait_managed_by_hasys()
        until(
            lambda: [m.run("cat", ROLE_FILE).strip() for m in patroni.machines.values()] == ["replica", "primary"],
            TIMEOUT_SECONDS,
            "the callback to learn both roles",
            every=0.3,
        )
        for writer in (direct, patroni.writer):
            writer.wait_for_commit()
            writer.assert_nothing_lost()
