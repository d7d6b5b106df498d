"""Tests for the requirements of the demo, and for the address of its page."""

import os

import pytest

from hasys.lab import demo
from hasys.lab.playground import format_origin, open_listener
from tests.support.cli.fixtures import Run, hasys  # noqa: F401  (fixture)


def test_demo_without_root_reports_requirement_in_one_line(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert demo.run() == 1
    stderr = capsys.readouterr().err
    assert stderr.count("\n") == 1
    assert "needs root" in stderr


def test_page_listens_on_loopback_also_if_its_port_is_taken() -> None:
    with open_listener() as first, open_listener() as second:
        assert first.getsockname()[0] == second.getsockname()[0] == "127.0.0.1"
        assert format_origin(second) == f"https://127.0.0.1:{second.getsockname()[1]}"


def test_page_listens_on_the_requested_address() -> None:
    with open_listener("127.0.0.2") as listener:
        assert format_origin(listener).startswith("https://127.0.0.2:")


@pytest.mark.parametrize("options", [("--listen", "127.0.0.2"), ("--manager", "--listen", "")])
def test_unusable_listen_option_is_a_usage_error(hasys: Run, options: tuple[str, ...]) -> None:  # noqa: F811
    result = hasys("demo", *options)
    assert result.exit_code == 2
    assert "--listen" in result.stderr
