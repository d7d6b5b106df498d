"""Tests for the included files and the virtual MAC addresses of a keepalived.conf."""

import os
from pathlib import Path

import pytest

from hasys.features.migration.importing import keepalived
from hasys.features.migration.importing.result import ImportResult
from hasys.model.errors import Refused
from tests.support.cli.fixtures import Run
from tests.support.cli.import_results import specs, validation_errors
from tests.support.messages import has_message, pattern


def instance(name: str, address: str, body: str = "") -> str:
    return f"vrrp_instance {name} {{\n virtual_router_id 51\n {body}\n virtual_ipaddress {{\n {address}\n }}\n}}\n"


def import_files(directory: Path, files: dict[str, str]) -> ImportResult:
    for name, text in files.items():
        (directory / name).parent.mkdir(exist_ok=True)
        (directory / name).write_text(text)
    main = directory / "keepalived.conf"
    return keepalived.translate(main.read_text(), ["n1", "n2"], path=main)


def test_included_files_are_read_relative_to_the_including_file(tmp_path: Path, hasys: Run) -> None:
    files = {
        "keepalived.conf": "$DIR=conf.d\ninclude ${DIR}/{a,b}*.conf\n",
        "conf.d/a.conf": instance("a", "include addresses"),
        "conf.d/addresses": "192.0.2.1/24\n",
        "conf.d/b.conf": instance("b", "192.0.2.2/24", "smtp_alert"),
    }
    result = import_files(tmp_path, files)
    assert list(specs(result)) == ["Group/a", "VirtualIP/ip-192-0-2-1", "Group/b", "VirtualIP/ip-192-0-2-2"]
    assert any(line.startswith(f"line 3 ({tmp_path}/conf.d/b.conf): smtp_alert") for line in result.skipped)
    assert (
        "192.0.2.2/24" in hasys("config", "import", "keepalived", tmp_path / "keepalived.conf", "--node", "n1").stdout
    )


def test_include_for_one_host_sets_only_its_values(tmp_path: Path) -> None:
    main = instance("a", "192.0.2.1/24", "@n1 include one\n@n2 include two")
    result = import_files(tmp_path, {"keepalived.conf": main, "one": "interface ens1", "two": "interface ens2"})
    assert specs(result)["VirtualIP/ip-192-0-2-1"]["interface"] == {"n1": "ens1", "n2": "ens2"}


def test_included_link_may_leave_a_block_open(tmp_path: Path) -> None:
    (tmp_path / "role.conf").symlink_to("master.conf")
    main = "vrrp_instance a {\n include ${_PWD}/role.conf\n 192.0.2.1/24\n }\n}\n"
    result = import_files(tmp_path, {"keepalived.conf": main, "master.conf": "interface ens1\nvirtual_ipaddress {\n"})
    assert specs(result)["VirtualIP/ip-192-0-2-1"]["interface"] == "ens1"
    assert result.skipped == []


def test_missing_and_recursive_includes_are_reported_and_pipes_are_not_opened(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    result = import_files(tmp_path, {"keepalived.conf": "include pipe\ninclude *.conf\n"})
    assert has_message(result.skipped[0], "keepalived.include_not_found")
    assert has_message(result.skipped[1], "keepalived.include_loop")


def test_includes_cannot_multiply_the_work(tmp_path: Path) -> None:
    with pytest.raises(Refused, match=pattern("keepalived.too_many_includes")):
        import_files(tmp_path, dict.fromkeys(("keepalived.conf", *"abcdefgh"), "include *\n"))


@pytest.mark.parametrize(
    ("body", "address", "interface", "mac"),
    [
        ("use_vmac", "192.0.2.1/24", "eth0", "00:00:5e:00:01:33"),
        ("use_vmac", "2001:db8::1/64", "eth0", "00:00:5e:00:02:33"),
        ("use_vmac pub\nvmac_xmit_base", "192.0.2.1/24 dev pub", "eth0", "00:00:5e:00:01:33"),
        ("use_vmac pub 02:A:0:0:1", "192.0.2.1/24", "eth0", "02:0a:00:00:01:33"),
        ("use_vmac pub 02:00:00:00:01:02", "192.0.2.1/24", "eth0", "02:00:00:00:01:02"),
        ("use_vmac_addr", "192.0.2.1/24 dev eth1", "eth1", "00:00:5e:00:01:33"),
        ("", "192.0.2.1/24 dev eth1 use_vmac", "eth1", "00:00:5e:00:01:33"),
        ("use_vmac", "192.0.2.1/24 dev eth1", "eth1", None),
        ("use_vmac pub 01:00:00:00:01:02", "192.0.2.1/24", "eth0", None),
    ],
)
def test_addresses_keep_their_virtual_mac(body: str, address: str, interface: str, mac: str | None) -> None:
    result = keepalived.translate(instance("a", address, body), ["n1", "n2"])
    spec = result.objects[1]["spec"]
    assert (spec["interface"], spec.get("virtualMAC")) == (interface, mac)
    assert any("use_vmac" in line for line in result.skipped) == (mac is None)
    assert validation_errors(result) == []


def test_virtual_mac_of_two_groups_is_reported_for_the_second() -> None:
    text = instance("a", "192.0.2.1/24", "use_vmac") + instance("b", "198.51.100.1/24", "use_vmac\ninterface eth1")
    result = keepalived.translate(text, ["n1", "n2"])
    assert has_message("\n".join(result.skipped), "keepalived.virtual_mac_in_use", group="a")
    assert validation_errors(result) == []
