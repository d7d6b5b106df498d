"""Tests that the doctor finds hasys tables in a saved firewall and suggests a command that removes only those."""

import shlex
import subprocess
from pathlib import Path

from hasys.node.doctor.network_configuration import check_saved_rulesets

ADMIN_TABLE = "table inet filter {\n\tchain input {\n\t\ttcp dport 23 drop\n\t}\n}\n"
FILTER_TABLE = "table netdev hasys_shop_n1 {\n\tset held {\n\t\ttype mark\n\t}\n}\n"
RELAY_TABLE = "table arp hasys_shop_n1_relay {\n\tchain asked {\n\t}\n}\n"


def test_suggested_command_leaves_only_administrators_tables(tmp_path: Path) -> None:
    (tmp_path / "nftables.conf").write_text(f"flush ruleset\n{FILTER_TABLE}{ADMIN_TABLE}{RELAY_TABLE}")
    (finding,) = check_saved_rulesets(tmp_path)
    subprocess.run(shlex.split(finding.fix), check=True)
    assert (tmp_path / "nftables.conf").read_text() == f"flush ruleset\n{ADMIN_TABLE}"
    assert not list(check_saved_rulesets(tmp_path))


def test_included_files_are_checked_too(tmp_path: Path) -> None:
    (tmp_path / "nftables" / "osf").mkdir(parents=True)
    (tmp_path / "nftables" / "main.nft").write_text(FILTER_TABLE)
    (finding,) = check_saved_rulesets(tmp_path)
    assert "main.nft" in finding.detail
