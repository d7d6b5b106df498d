"""Tests for EUC-KR terminals, which must display the output of hasys and whose input must be storable."""

import os
from pathlib import Path

import pytest

from hasys.cli.terminal_encoding import decode_argument
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import WEB_MANIFEST
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.cli.terminal import Terminal


@pytest.mark.slow
@pytest.mark.parametrize(
    ("environment", "codec"),
    [
        ({"LC_ALL": "ko_KR.eucKR"}, "euc_kr"),
        ({"LC_ALL": "", "LANG": "ko_KR.CP949"}, "cp949"),
        ({"LC_ALL": "ko_KR.eucKR", "PYTHONIOENCODING": "utf-8"}, "utf-8"),
        ({"LC_ALL": "ko_KR.UTF-8"}, "utf-8"),
    ],
)
def test_output_uses_the_terminals_encoding(environment: dict[str, str], codec: str, tmp_path: Path) -> None:
    with Terminal(["nope"], environment, tmp_path) as terminal:
        terminal.read_to_end()
        assert "없는 명령입니다" in terminal.transcript.decode(codec)


def test_reason_typed_in_legacy_encoding_is_decoded(hasys: Run, simulated: SimulatedCluster) -> None:
    simulated.apply(WEB_MANIFEST)
    raw_argument = os.fsdecode("점검".encode("euc_kr"))
    assert decode_argument(None, None, raw_argument) == "점검"
    hasys("maintenance", "on", "--failover-only", "web", "--reason", raw_argument)
    hasys("maintenance", "on", "--failover-only", "web", "--reason", "점검")
    assert [operation.spec.reason for operation in simulated.operations()] == ["hasys maintenance on: 점검"] * 2
