"""Test what a change of a virtual IP takes for a use of the old address."""

import subprocess
from pathlib import Path

import pytest

from hasys.api.schema.kinds import ref_of
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.group_settings.address_edits import replace_mentions
from hasys.workflows.group_settings.address_usage import _SEARCH_FILES, parse_bound_programs

SOCKETS = """\
tcp LISTEN 0 80 192.0.2.1:3306 0.0.0.0:* users:(("mariadbd",pid=7,fd=20))
tcp LISTEN 0 80 [::ffff:192.0.2.1]:8080 *:* users:(("java",pid=8,fd=20))
tcp LISTEN 0 80 192.0.2.10:22 0.0.0.0:* users:(("sshd",pid=9,fd=3))
udp UNCONN 0 0 192.0.2.1:123 0.0.0.0:* users:(("ntpd",pid=10,fd=3))
udp UNCONN 0 0 192.0.2.1%eth0:53 0.0.0.0:* users:(("named",pid=11,fd=3))
udp UNCONN 0 0 192.0.2.2%eth0:53 0.0.0.0:* users:(("named",pid=11,fd=4))
"""


def test_only_a_program_that_misses_the_new_address_is_bound() -> None:
    assert parse_bound_programs(SOCKETS, "192.0.2.1", "192.0.2.2") == {"mariadbd (3306/tcp)", "java (8080/tcp)"}


@pytest.mark.parametrize(
    ("old", "new", "before", "after"),
    [
        (
            "10.0.0.1/24",
            "10.0.1.2/23",
            "10.0.0.1/24 -h10.0.0.1:80 10.0.0.1/245",
            "10.0.1.2/23 -h10.0.1.2:80 10.0.1.2/245",
        ),
        ("10.0.0.1/24", "10.0.0.2/24", "10.0.0.10 110.0.0.1 10.0.0.1.5", "10.0.0.10 110.0.0.1 10.0.0.1.5"),
        ("fd00::a/64", "fd00::b/64", "http://[FD00::A]:80 fd00::a:1", "http://[fd00::b]:80 fd00::a:1"),
    ],
)
def test_only_whole_addresses_are_replaced(old: str, new: str, before: str, after: str) -> None:
    obj = pb.Object(application={"spec": {"run": {"command": before.split()}}})
    (result,) = replace_mentions({ref_of(obj): obj}, old, new).values()
    assert result.application.spec.run.command == after.split()


def test_search_for_the_address_skips_the_state_of_hasys(tmp_path: Path) -> None:
    settings = ["etc/hasys/start.sh", "srv/data/app.conf"]
    for name in (*settings, "etc/hasys/shop/n1/data/gated", "srv/data/.hasys/quarantine/app.conf"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text("192.0.2.125\n")
    output = subprocess.check_output(["sh", "-c", _SEARCH_FILES, "192.0.2.125", tmp_path], text=True)
    assert sorted(output.splitlines()) == [str(tmp_path / name) for name in settings]
