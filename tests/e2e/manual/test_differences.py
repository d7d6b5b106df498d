"""Follow the guide about differences, and plant fifty differences on a Standby with real services."""

import datetime
import io
import json
import tarfile
import time
from collections.abc import Sequence

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from hasys.lab.cluster import group_of
from hasys.lab.shell import until
from tests.e2e.manual import planted_differences
from tests.e2e.manual.expectations import run_inline
from tests.e2e.manual.planted_differences import GROUPS, ROUNDS, Planted
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import WAIT_SECONDS, Servers
from tests.proofs import proves

pytestmark = [pytest.mark.lab, pytest.mark.long]

REPORT_SECONDS = 60
"""The time within which a difference must be reported."""


def _severities(servers: Servers, group: str) -> dict[str, str]:
    """Return the severity of each difference by its key."""
    response = json.loads(servers["n1"].run(f"hasys doctor diff {group} -o json").output)
    return {item["key"]: item["severity"] for item in response["differences"]}


def _wait_for_keys(servers: Servers, count: int) -> None:
    until(lambda: len(_severities(servers, "crm")) == count, REPORT_SECONDS, f"{count} differences", every=2)


@pytest.mark.page(
    "guides/test-failover.md",
    "Find differences between the servers",
    "Move a group in spite of a difference",
    "Make the Standby equal to the Active",
    "Accept a difference",
)
def test_differences(servers: Servers, page: Reader) -> None:
    servers.boot("n1", "n2", software=["mariadb-server"], native_directories=("/var/lib", "/etc/mysql"))
    servers.create_cluster()
    servers["n1"].run("sed -i 's/^bind-address.*/bind-address = 0.0.0.0/' /etc/mysql/mariadb.conf.d/50-server.cnf")
    servers["n1"].run("systemctl restart mariadb")
    run_inline(servers, "n1", "hasys protect mariadb --group crm --address 192.0.2.125 --yes")
    servers.wait_redundant("crm")
    print(servers.wait_success("n1", "hasys doctor diff crm | grep 'no differences'"))

    page.run_through("n1# systemctl daemon-reload")
    _wait_for_keys(servers, 2)
    assert "not redundant" in run_inline(servers, "n1", "hasys status")
    assert "StandbyDiffers" in run_inline(servers, "n1", "hasys events crm")
    run_inline(servers, "n1", "LANG=ko_KR.UTF-8 hasys doctor diff crm")
    page.run_through("hasys switchover", status=1, answers="n\n")
    assert group_of(servers.status("n1"), "crm")["active"] == "n1"

    page.run_through("n2# systemctl daemon-reload")
    _wait_for_keys(servers, 1)
    page.run_through("--accept")
    servers.wait_redundant("crm")
    page.run_rest()

    unattended = servers["n1"].run("hasys switchover crm </dev/null 2>&1").output
    assert "hasys doctor diff crm" in unattended
    assert group_of(servers.status("n1"), "crm")["active"] == "n2"


def _certificate(name: str, key: ec.EllipticCurvePrivateKey, days: int) -> bytes:
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, f"{name}.example.com")])
    end = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=days)
    builder = x509.CertificateBuilder(subject, subject, key.public_key(), 1, end - datetime.timedelta(days=90), end)
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def _install_services(servers: Servers) -> None:
    keys = {name: ec.generate_private_key(ec.SECP256R1()) for name in ("www", "api", "admin", "pay")}
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for name, key in keys.items():
            pem = key.private_bytes(
                serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
            )
            for file, content in ((f"{name}.key", pem), (f"{name}.crt", _certificate(name, key, 60))):
                info = tarfile.TarInfo(file)
                info.size = len(content)
                tar.addfile(info, io.BytesIO(content))
    for node in ("n1", "n2"):
        (servers[node].machine.root / "root/certificates.tar").write_bytes(archive.getvalue())
        servers[node].run(planted_differences.SETUP)
    servers.write("n2", "/root/expired.crt", _certificate("www", keys["www"], -3).decode())
    servers.write("n1", "/root/groups.yaml", planted_differences.MANIFEST)
    servers["n1"].run("hasys apply -f /root/groups.yaml")


def _wait_for_reports(servers: Servers, planted: Sequence[Planted]) -> dict[Planted, str | None]:
    """Plant the differences, and return the severity that each has within the time limit, or None."""
    planted_at = {}
    for difference in planted:
        servers["n2"].run(f"{planted_differences.REPACK}\n{difference.command}")
        planted_at[difference] = time.monotonic()
    found: dict[Planted, str | None] = dict.fromkeys(planted)
    while any(
        found[item] != item.severity and time.monotonic() < planted_at[item] + REPORT_SECONDS for item in planted
    ):
        for group in GROUPS:
            reported = _severities(servers, group)
            for item in (item for item in planted if item.group == group and found[item] is None):
                elapsed = time.monotonic() - planted_at[item]
                keys = [item.key] if item.severity else [key for key in reported if item.key in key]
                severity = next(filter(None, map(reported.get, keys)), None)
                if severity and elapsed <= REPORT_SECONDS:
                    found[item] = severity
                    print(f"{elapsed:5.1f} s  {severity:8}  {item.name}")
    for group in GROUPS:
        run_inline(servers, "n1", f"hasys doctor diff {group}")
    return found


@proves("J6")
def test_identical_servers_report_nothing_and_planted_differences_are_reported(servers: Servers) -> None:
    servers.boot("n1", "n2", software=planted_differences.SOFTWARE, native_directories=("/var/lib",))
    servers.create_cluster()
    _install_services(servers)

    def is_compared(group: str) -> bool:
        response = json.loads(servers["n1"].run(f"hasys doctor diff {group} -o json").output)
        return bool(response["compared"] and not response["unreported"])

    for group in GROUPS:
        servers.wait_redundant(group)
        until(lambda group=group: is_compared(group), WAIT_SECONDS, f"the comparison of {group}", every=2)  # type: ignore[misc]
    # A difference that is reported proves that the nodes have exchanged and examined all keys.
    marker = "/etc/security/limits.d/marker.conf"
    servers.write("n1", marker, "shop soft core 0\n")
    until(lambda: all(_severities(servers, group) for group in GROUPS), REPORT_SECONDS, "the marker", every=2)
    assert {group: _severities(servers, group) for group in GROUPS} == {
        g: {f"file:{marker}": "Notable"} for g in GROUPS
    }
    servers["n1"].run(f"rm {marker}")

    found = {item: severity for planted in ROUNDS for item, severity in _wait_for_reports(servers, planted).items()}
    print(f"{sum(map(bool, found.values()))} of {len(found)} differences were reported")
    assert len(found) == 50
    assert {item.name: severity for item, severity in found.items()} == {item.name: item.severity for item in found}
