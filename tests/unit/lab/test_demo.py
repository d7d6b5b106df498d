"""Tests for the message that the demo prints when it cannot run."""

from __future__ import annotations

import os

import pytest

from hasys.lab import demo


def test_demo_without_root_reports_requirement_in_one_line(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert demo.run() == 1
    stderr = capsys.readouterr().err
    assert stderr.count("\n") == 1
    assert "needs root" in stderr
