"""The doctor finds hasys's tables in a saved firewall, and the command that it suggests removes only those."""

from __future__ import annotations

import shlex
import subprocess
from pathlib import Path

from hasys.cli.savedrules import check_saved_rulesets

OWN = "table inet filter {\n\tchain input {\n\t\ttcp dport 23 drop\n\t}\n}\n"
GATE = "table netdev hasys_shop_n1 {\n\tset held {\n\t\ttype mark\n\t}\n}\n"
RELAY = "table arp hasys_shop_n1_relay {\n\tchain asked {\n\t}\n}\n"


def test_the_suggested_command_leaves_only_the_administrators_tables(tmp_path: Path) -> None:
    (tmp_path / "nftables.conf").write_text(f"flush ruleset\n{GATE}{OWN}{RELAY}")
    (finding,) = check_saved_rulesets(tmp_path)
    subprocess.run(shlex.split(finding.mend), check=True)
    assert (tmp_path / "nftables.conf").read_text() == f"flush ruleset\n{OWN}"
    assert not list(check_saved_rulesets(tmp_path))


def test_included_files_are_checked_too(tmp_path: Path) -> None:
    (tmp_path / "nftables" / "osf").mkdir(parents=True)
    (tmp_path / "nftables" / "main.nft").write_text(GATE)
    (finding,) = check_saved_rulesets(tmp_path)
    assert "main.nft" in finding.found
