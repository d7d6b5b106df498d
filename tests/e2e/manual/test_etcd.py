"""Follow the guide to etcd. Three etcd servers run on the lab's client machine, each with its own address."""

import re
import signal
import time
from collections.abc import Iterator
from pathlib import Path
from textwrap import dedent

import pytest
import yaml

from hasys.lab.shell import until
from tests.e2e.install.bare_machine import ROOT_SHELL, CommandResult
from tests.e2e.manual.images import Images
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import WAIT_SECONDS, Servers
from tests.e2e.manual.steps import DOCS
from tests.support.certs import CertificateFiles, issue, make_ca
from tests.support.lab.environment import lab_or_skip

pytestmark = [pytest.mark.lab, pytest.mark.long]

WEB = "http://192.0.2.100:8080/"
MEMBERS = ("n1", "n2", "w")
ETCD_ADDRESSES = ("192.0.2.31", "192.0.2.32", "192.0.2.33")


class ServersWithTerminals(Servers):
    """Runs ``hasys store hold`` in a separate terminal, as the page asks."""

    def type(self, machine: str, command: str, answers: str | None = None) -> CommandResult:
        if not command.startswith("hasys store hold"):
            return super().type(machine, command, answers)
        log = self.lab.record.data / f"{machine}.hold"
        with log.open("wb") as output:
            process = self[machine].machine.spawn(*ROOT_SHELL, f"cd; exec {command} 2>&1", output=output.fileno())
        until(lambda: "Ctrl-C" in log.read_text() or process.poll() is not None, WAIT_SECONDS, command, every=0.2)
        return CommandResult(process.returncode or 0, log.read_text())

    def press_ctrl_c(self) -> None:
        """End ``hasys store hold`` on every member, beginning with n1."""
        for name in MEMBERS:
            self[name].machine.kill("hold", signal.SIGINT)


@pytest.fixture
def servers(images: Images) -> Iterator[ServersWithTerminals]:
    with lab_or_skip() as lab:
        yield ServersWithTerminals(lab, images)


@pytest.fixture
def client_files(servers: Servers, tmp_path: Path) -> CertificateFiles:
    """Start etcd as the page requires it, and return the TLS files of a client."""
    ca = make_ca("etcd")
    files = issue(ca, tmp_path / "server", "etcd", ips=ETCD_ADDRESSES)
    members = ",".join(f"{address}=http://{address}:2380" for address in ETCD_ADDRESSES)
    for address in ETCD_ADDRESSES:
        client, peer = f"https://{address}:2379", f"http://{address}:2380"
        servers.lab.client.run("ip", "addr", "add", f"{address}/24", "dev", "eth0")
        servers.lab.client.spawn(
            "etcd", "--name", address, "--data-dir", str(servers.lab.record.data / address), "--initial-cluster",
            members, "--listen-client-urls", client, "--advertise-client-urls", client, "--listen-peer-urls", peer,
            "--initial-advertise-peer-urls", peer, "--client-cert-auth", f"--trusted-ca-file={files.ca}",
            f"--cert-file={files.certificate}", f"--key-file={files.key}", "--pre-vote",
            "--auto-compaction-retention=1h",
        )  # fmt: skip
    return issue(ca, tmp_path / "client", "hasys")


def copy_tls_files(servers: Servers, machine: str, files: CertificateFiles, prefix: str = "") -> None:
    for name, file in (("ca.crt", files.ca), ("client.crt", files.certificate), ("client.key", files.key)):
        servers.write(machine, prefix + name, file.read_text())
    servers[machine].run(f"chmod 600 {prefix}client.key")


def count_keys(servers: Servers, files: CertificateFiles) -> int:
    """Return the number of keys that hasys has stored in etcd."""
    tls = (f"--cacert={files.ca}", f"--cert={files.certificate}", f"--key={files.key}")
    query = ("get", "--prefix", "--keys-only", "/hasys/")
    return len(servers.lab.client.run("etcdctl", f"--endpoints=https://{ETCD_ADDRESSES[0]}:2379", *tls, *query).split())


@pytest.mark.page("advanced/etcd.md", "Create a cluster that uses etcd", "Check the result", "Restore a backup")
def test_create_and_restore(servers: Servers, page: Reader, client_files: CertificateFiles) -> None:
    servers.boot("n1", "n2", software=["etcd-client"])
    copy_tls_files(servers, "n1", client_files)
    assert page.run_through("hasys status").count("Ready") == 2
    assert count_keys(servers, client_files)

    servers.create_web()
    servers["n1"].run("hasys cluster backup shop.backup --no-encryption && hasys config delete group web")
    assert servers.get(WEB) == ""
    page.values["ID"] = yaml.safe_load(servers["n1"].run("cat /etc/hasys/shop/n1/node.yaml").output)["clusterId"]
    page.run_until("etcdctl")
    refused = servers["n1"].run("hasys cluster restore shop.backup --config /etc/hasys/shop/n1/node.yaml", check=False)
    assert refused.status != 0
    assert f"/hasys/{page.values['ID']}/" in refused.output
    page.run_rest()
    servers.wait_page(WEB, "Hello")
    servers.wait_redundant("web")


def migrate(servers: ServersWithTerminals, page: Reader) -> None:
    """Take the steps from the longer lease onward, and check that the web server was never interrupted."""
    process = "pgrep -f '[h]ttp.server'"
    active = servers.wait_redundant("web")["active"]
    pid = servers[active].run(process).output
    probe = servers.lab.probe("192.0.2.100", 0.05)
    probe.wait_answer(10)
    start = time.monotonic()

    page.run_through("hasys cluster restore")
    servers.press_ctrl_c()
    servers.wait_success("n1", "hasys node list")
    page.run_rest()

    assert servers.wait_redundant("web")["active"] == active
    assert servers[active].run(process).output == pid
    assert probe.outage(start, time.monotonic() - 1).lost == 0


@pytest.mark.page("advanced/etcd.md", "Migrate a cluster to etcd")
def test_migrate_to_etcd_and_back(servers: ServersWithTerminals, page: Reader, client_files: CertificateFiles) -> None:
    servers.create_cluster()
    servers.create_web()
    (section,) = re.findall(r"```yaml\n(.*?) *```", (DOCS / "advanced/etcd.md").read_text(), re.DOTALL)
    for name in MEMBERS:
        directory = f"/etc/hasys/shop/{name}"
        copy_tls_files(servers, name, client_files, f"{directory}/etcd-")
        servers.write(name, "etcd.yaml", dedent(section))
        servers[name].run(f"cd {directory}; cp node.yaml node.yaml.old; cat node.yaml ~/etcd.yaml >node.yaml.new")
    migrate(servers, page)
    assert count_keys(servers, client_files)

    for name in MEMBERS:
        servers[name].run(f"cd /etc/hasys/shop/{name}; cp node.yaml.old node.yaml.new")
    back = Reader(servers, "advanced/etcd.md", ["Migrate a cluster to etcd"])
    migrate(servers, back)
    back.assert_finished()
    servers.lab.client.kill("etcd")
    # A switchover would have to wait for the extended leases, so another change shows that etcd is no longer needed.
    servers["n1"].run("hasys stop web")
    assert servers.get(WEB) == ""
