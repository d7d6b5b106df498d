"""Test the record of releases on a shared disk, on a full disk, with a third node, at a remote site and in alerts."""

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from hasys.lab.shell import until
from hasys.reconciler.upgrades.follower import VERSION_CHECK_SECONDS
from hasys.resources.systemd_unit.upgrades.record import ATTRIBUTE
from tests.e2e.applications.images import wait_booted
from tests.e2e.applications.office import _NATIVE_DIRECTORIES, _ROUTER, VIP, Office
from tests.e2e.applications.releases import (
    DATA,
    REFUSAL,
    TILL_PORT,
    install_board,
    install_till,
    prevent_copies,
    read_record,
    wait_refused,
    wait_served,
)
from tests.e2e.manual.images import Images
from tests.e2e.manual.manager_setup import MAIL_SERVER, receive_mail
from tests.e2e.manual.servers import ADDRESSES, WAIT_SECONDS
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.router import Router
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.long]

_SERVERS, _REMOTE_VIP = ("n1", "n2", "n3"), "198.51.100.125"
_SHARED_DISK = f"""apiVersion: hasys/v1
kind: Group
metadata: {{name: app}}
spec: {{nodes: [{{name: n1, priority: 100}}, {{name: n2, priority: 90}}, {{name: n3, priority: 80}}]}}
---
apiVersion: hasys/v1
kind: VirtualIP
metadata: {{name: app-ip, group: app}}
spec: {{address: {VIP}/24, interface: eth0}}
---
apiVersion: hasys/v1
kind: SharedDisk
metadata: {{name: app-data, group: app}}
spec: {{device: /dev/sdb, mountPoint: {DATA}}}
---
apiVersion: hasys/v1
kind: SystemdUnit
metadata: {{name: board, group: app}}
spec: {{unit: board.service, after: [app-data]}}
---
apiVersion: hasys/v1
kind: SystemdUnit
metadata: {{name: till, group: app}}
spec: {{unit: till.service, after: [app-data]}}
"""
_FILL = f"""cd {DATA}; touch copy
python3 -c 'import os; os.setxattr("copy", "{ATTRIBUTE}", os.getxattr(".", "{ATTRIBUTE}"))'
for size in 1M 1k; do dd if=/dev/zero of=filler-$size bs=$size; sync -f .; done"""
"""ext4 rewrites the record in place even on a full disk, unless another file shares its block, as after ``cp -a``."""


@pytest.fixture
def office(images: Images) -> Iterator[Office]:
    with lab_or_skip() as lab:
        yield (office := Office(lab, images))
        print(office.diagnostics())  # pytest shows this only after a failure.


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[str]:
    image = tmp_path / "disk.img"
    subprocess.run(["mkfs.ext4", "-q", str(image), "32M"], check=True, capture_output=True)
    device = subprocess.check_output(["losetup", "--find", "--show", str(image)], text=True).strip()
    yield device
    subprocess.run(["losetup", "--detach", device], check=True)


def _add_member(office: Office, name: str, options: str = "") -> None:
    added = office.sh("n1", f"hasys node add {name} --role Observer --address {ADDRESSES[name]} {options}")
    office.sh(name, re.findall(r"hasys join \S{20,}", added.output)[-1], "y")


def _wait_recorded(office: Office, node: str, text: str, seconds: float = WAIT_SECONDS) -> None:
    until(lambda: text in read_record(office, node), seconds, f"{text} in the record", every=0.5)


def _upgrade_board(office: Office, node: str, release: int) -> None:
    install_board(office, node, release)
    office[node].run("systemctl restart board")
    wait_served(office, release)


def _start_on_shared_disk(office: Office, disk: str) -> None:
    office.boot(*_SERVERS, shared_devices=dict.fromkeys(_SERVERS, disk))
    office.create_cluster(profile="wan")
    _add_member(office, "n3")
    for name in _SERVERS:
        install_board(office, name, 1)
        install_till(office, name, 1)
    office.write("n1", "app.yaml", _SHARED_DISK)
    office.sh("n1", "hasys apply -f app.yaml --wait")
    office.wait_redundant("app")
    _wait_recorded(office, "n1", "board.service")


def _find_long_backoff(office: Office) -> dict[str, Any]:
    """Return the status of the group if its next retry is 40 seconds after its last failure."""
    status: dict[str, Any] = json.loads(office["n2"].run("hasys config get groups -o json").output)["items"][0][
        "status"
    ]
    failure = status.get("failures", {}).get(status["assignment"]["node"], {})
    return status if status["phase"] == "Failed" and failure.get("count", 0) >= 4 else {}


def test_shared_disk_goes_to_the_node_that_has_the_release(disk: str, office: Office) -> None:
    _start_on_shared_disk(office, disk)
    prevent_copies(office, "n2")

    # n2 is preferred, but only n3 has the package.
    for name in ("n3", "n1"):
        install_till(office, name, 2)
    office["n1"].run("systemctl restart till")
    wait_served(office, 2, TILL_PORT)
    office["n1"].power_off()
    wait_served(office, 2, TILL_PORT)
    office["n3"].run("systemctl is-active till")

    # No node that is left has the unpackaged release, until the administrator installs it.
    install_till(office, "n2", 2)
    _upgrade_board(office, "n3", 2)
    office["n3"].power_off()
    assert has_message(wait_refused(office, "n2"), "headline.fix_first", names="app")
    office["n1"].power_on()
    office.wait_success("n2", "hasys events --reason GroupFailed | grep 'board failed on n1'")

    # The group waits on one node, and the administrator repairs the other.
    waiting = until(lambda: _find_long_backoff(office), 2 * WAIT_SECONDS, "a long backoff", every=1)
    repaired = "n1" if waiting["assignment"]["node"] == "n2" else "n2"
    retries = office["n2"].run("hasys events --reason Retrying").output
    install_board(office, repaired, 2)
    wait_served(office, 2)
    office[repaired].run("systemctl is-active board")
    assert office["n2"].run("hasys events --reason Retrying").output.count("\n") == retries.count("\n")
    print(office["n2"].run("hasys events").output)


def test_upgrade_on_a_full_disk_is_reported_and_recorded_later(disk: str, office: Office) -> None:
    _start_on_shared_disk(office, disk)
    office["n1"].run(_FILL)
    assert has_message(install_till(office, "n1", 2), "package_hook.not_recorded", group="app")
    office["n1"].run("systemctl restart till")
    wait_served(office, 2, TILL_PORT)
    office["n1"].run(f"rm {DATA}/filler-*")
    _wait_recorded(office, "n1", '"minimum":"2"', WAIT_SECONDS + VERSION_CHECK_SECONDS)
    for name in ("n2", "n3"):
        install_till(office, name, 2)

    prevent_copies(office, "n2", "n3")
    office["n1"].run(_FILL)
    _upgrade_board(office, "n1", 2)
    print(office.wait_success("n1", "hasys events --reason PackageUpdateFailed | grep 'cannot record board.service 2'"))
    office["n1"].run(f"rm {DATA}/filler-*")
    _wait_recorded(office, "n1", "2.0")
    office["n1"].power_off()
    wait_refused(office, "n2")


def test_remote_site_refuses_an_older_program(office: Office) -> None:
    office.boot("n1", "n2", "dr1", native_directories=_NATIVE_DIRECTORIES)
    office.create_cluster(profile="wan")
    for name in ("n1", "n2", "dr1"):
        install_board(office, name, 1)
    office["n1"].run("systemctl enable --now board")
    office.wait_page(f"http://{ADDRESSES['n1']}:8001", "code=1")
    _add_member(office, "dr1", "--site busan")
    addresses = f"--address {VIP} --site-address busan={_REMOTE_VIP}/24"
    office.sh("n1", f"hasys protect board --group app --path {DATA} {addresses} --proof none --yes")
    office.wait_redundant("app")
    _wait_recorded(office, "n1", "board.service")

    prevent_copies(office, "dr1")
    # The replica is asynchronous, and would otherwise lose the migration together with its record.
    _upgrade_board(office, "n1", 2)
    replica = office["dr1"].disk / f"native{DATA}/board"
    until(
        lambda: replica.exists() and "2" in replica.read_text(), WAIT_SECONDS, "the migration at the site", every=0.05
    )
    for name in ("n1", "n2", "w"):
        office[name].power_off()
    office.wait_success("dr1", "hasys cluster site recover --others-are-off --yes")
    print(wait_refused(office, "dr1", address=_REMOTE_VIP))
    install_board(office, "dr1", 2)
    wait_served(office, 2, address=_REMOTE_VIP)


def test_survivor_of_a_pair_says_what_to_do(office: Office) -> None:
    Router(office.lab).machine.run("ip", "addr", "add", f"{_ROUTER}/24", "dev", "eth0")
    for name in ("n1", "n2"):
        office.add(name, office.images.installed())
    for name in ("n1", "n2"):
        wait_booted(office[name])
        install_board(office, name, 1)
        install_till(office, name, 1)
    office.pair()
    office["n1"].run("systemctl enable --now board till")
    office.wait_page(f"http://{ADDRESSES['n1']}:{TILL_PORT}", "code=1")
    office.sh("n1", f"hasys protect board till --group app --path {DATA} --address {VIP} --proof none --yes")
    with receive_mail(office) as mailbox:
        office.sh("n1", f"hasys manager alerts --mail kim@example.com --smtp {MAIL_SERVER} --smtp-security none --yes")
        office.wait_redundant("app")
        _wait_recorded(office, "n1", "board.service")

        def wait_mail(text: str) -> str:
            def find() -> str:
                bodies = (mail.get_content() for mail in mailbox.mails)
                return next((body for body in bodies if text in body), "")

            return until(find, WAIT_SECONDS, f"a mail with {text!r}")

        # The manager is lost with n1, so the mail comes from the notifier on n2.
        prevent_copies(office, "n2")
        _upgrade_board(office, "n1", 2)
        office["n1"].power_off()
        status = wait_refused(office, "n2")
        print(status, mail := wait_mail("app is down"), sep="\n")
        assert status.count(REFUSAL) == 1
        assert has_message(mail, "upgrades.program_too_old", programs="board.service 2.0", node="n2")
        korean = " ".join(office["n2"].run("HASYS_LANG=ko hasys status").output.split())
        assert f"n2 노드에서 '{REFUSAL}' 명령을 실행하십시오" in korean

        install_board(office, "n2", 2)
        wait_served(office, 2)
        wait_mail("app failed over to n2")
