"""Test the systemd client against a script in place of systemctl."""

import os

import pytest

from hasys.model.errors import Refused, TimedOut
from hasys.util import systemd
from tests.support.messages import pattern


@pytest.fixture
def install(tmp_path, monkeypatch):
    def install(script, encoding="utf-8"):
        (tmp_path / "systemctl").write_text(f"#!/bin/sh\n{script}\n", encoding)
        (tmp_path / "systemctl").chmod(0o755)

    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    return install


def test_repeated_properties_and_unusual_characters_are_kept(install):
    install("printf 'ExecStart=a\\nExecStart=b=c\\nDescription=웹\u2028Id=x\\n'")
    assert systemd.show("web").properties == {"ExecStart": "a\nb=c", "Description": "웹\u2028Id=x"}


def test_failure_in_euc_kr_is_reported_readably(install):
    install("echo 허가 거부 >&2; exit 1", "euc_kr")
    with pytest.raises(Refused, match=pattern("install.systemctl_failed", output="허가 거부")):
        systemd.start("web")
    with pytest.raises(
        Refused, match=pattern("adoption.command_failed", command="systemctl stop web", output="허가 거부")
    ):
        systemd.control("stop", "--", "web")


def test_stop_that_outlasts_its_timeout_has_an_unknown_outcome(install):
    install("exec sleep 600")
    with pytest.raises(TimedOut, match=pattern("install.systemctl_timeout")):
        systemd.stop("slow", [], 0)
