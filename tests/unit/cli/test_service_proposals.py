"""Tests for what the command line prints about the tasks of the manager's forms."""

from __future__ import annotations

import pytest

from hasys.cli.commands.approve import describe
from hasys.cli.commands.module.proposal_report import find_fixes
from hasys.model.coded_messages import concat
from hasys.model.service_protection import Account, Findings, Prerequisites
from hasys.node.protection.packages import Dpkg
from hasys.node.protection.prerequisites import check_prerequisites
from hasys.util import dataclass_json
from hasys.v1 import api_pb2 as api


class NoPackages(Dpkg):
    def version(self, package: str) -> str:
        return ""


@pytest.mark.parametrize(("uid", "start"), [(823, "useradd --system --uid 823"), (58_123, "useradd --uid 58123")])
def test_fixes_create_the_user_before_the_package_can_choose_another_id(uid: int, start: str) -> None:
    user = Account("nosuchshop", uid, "nogroup", "/var/lib/shop")
    needed = Prerequisites("n1", "shop.service", packages={"shop": "1"}, users=(user,))
    sent = dataclass_json.encode(check_prerequisites(needed, NoPackages(), has_unit=False))
    obstacles = [concat("n2", ": ", line) for line in dataclass_json.decode(Findings, sent).obstacles]
    add_user, install = find_fixes([*obstacles, "n2: run: anything"])["n2"]
    assert (add_user.partition(" --gid ")[0], install) == (start, "apt install shop -y")


def test_approval_shows_the_changed_lines_only_if_the_base_is_enforced() -> None:
    def describe_apply(*options: str) -> list[str]:
        arguments = ["apply", "-f", "-", "--base", "base.yaml", *options]
        spec = api.TaskSpec(arguments=arguments, input="a\nsleep\n", files={"base.yaml": b"a\nslep\n"})
        return list(describe(api.Task(spec=spec)))

    assert {"  | -slep", "  | +sleep"} <= set(describe_apply("--prune"))
    assert "  | -slep" not in describe_apply("--base", "other.yaml")
