"""The journals of commands that can be interrupted."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import patch

from hasys.config import Member, replacement_request
from hasys.config.replacement_request import Replacement
from hasys.node.membership import invitations
from hasys.node.preparation.journal import Journal, Move, Unfinished
from hasys.node.protection.step_command import Handback, read_handback
from hasys.node.standalone import mode
from hasys.util import dataclass_json, records
from hasys.util.rolling_plan import PlanFile, RollingPlan
from tests.integration.damage.places import node_config
from tests.support.damage import Outcome, record_files

_PREPARATION, _HANDBACK = "data/preparation/journal.json", "unprotect/web.json"


def _request_replacement(root: Path, version: int) -> None:
    Replacement(Member("n2", "Voter", (f"192.0.2.{version}",), 1, 2, 3), 4).write(node_config(root))


def _read_replacement(root: Path) -> Replacement | None:
    with patch.object(replacement_request, "read_key_generation", lambda certificate: 4):
        return Replacement.read(node_config(root))


FILES = [
    *record_files(
        "data/peer-replacement",
        ("config/replacement_request.py:write",),
        _request_replacement,
        _read_replacement,
        Outcome.DROPPED,
    ),
    *record_files(
        "n1/standalone",
        ("node/standalone/mode.py:enter", "node/standalone/mode.py:leave"),
        lambda root, n: records.write(root / "n1/standalone", dataclass_json.encode(mode.Record(is_prepared=n == 2))),
        lambda root: mode.read_record(node_config(root / "n1")),
        Outcome.REFUSED,
    ),
    *record_files(
        "client/rolling.json",
        ("util/rolling_plan.py:save",),
        lambda root, version: PlanFile(root / "client").save(RollingPlan(("true",), False, (f"n{version}",))),
        lambda root: PlanFile(root / "client").load(),
        Outcome.DROPPED,
    ),
    *record_files(
        _PREPARATION,
        ("node/preparation/journal.py:save",),
        lambda root, version: Journal(root / _PREPARATION).save(Unfinished((Move("user", "app", 900, version),))),
        lambda root: Journal(root / _PREPARATION).state,
    ),
    *record_files(
        _HANDBACK,
        ("node/protection/step_command.py:get_handlers",),
        lambda root, n: records.write(root / _HANDBACK, dataclass_json.encode(Handback("web", f"n{n}", (), ()))),
        lambda root: read_handback(root / _HANDBACK),
        Outcome.REFUSED,
    ),
    *record_files(
        "shop/invitations.json",
        ("node/membership/invitations.py:write",),
        lambda root, port: invitations.write(root / "shop", invitations.InvitationList(port)),
        lambda root: invitations.read(root / "shop"),
        Outcome.DROPPED,
    ),
]
