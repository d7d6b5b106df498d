"""Tests that no part of a secret survives in the reported output of a fence agent."""

from pathlib import Path

import anyio
import pytest

from hasys.resources.fence_agent import run_agent
from hasys.util.async_commands import MAX_OUTPUT_BYTES

SECRET = "QQQQQQ-ZZZZZZ"


@pytest.mark.parametrize(
    ("output", "options"),
    [
        pytest.param(SECRET + "." * 295, {"password": SECRET}, id="cut by the displayed length"),
        pytest.param(
            "\n***".rjust(MAX_OUTPUT_BYTES - 9, ".") + "\n" + SECRET, {"password": SECRET}, id="cut by the read limit"
        ),
        pytest.param("bad login QQQ\tZZZ", {"password": "QQQ\tZZZ"}, id="escaped for display"),
        pytest.param(f"bad login {SECRET} ", {"password": f"{SECRET} "}, id="stripped"),
        pytest.param(f"bad login {SECRET}", {"community": "QQQQQQ", "password": SECRET}, id="contains another secret"),
    ],
)
def test_secret_is_masked_completely(tmp_path: Path, output: str, options: dict[str, str]) -> None:
    (tmp_path / "output").write_text(output)
    agent = tmp_path / "agent"
    agent.write_text(f"#!/bin/sh\ncat '{tmp_path}/output'\nexit 1\n")
    agent.chmod(0o700)
    result = anyio.run(run_agent, str(agent), options, 30.0)
    assert not set("QZ") & set(result.output)
    assert "***" in result.output
    assert len(result.output) <= 310
