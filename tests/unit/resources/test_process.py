"""Test the environment that a program gets in addition to its own settings."""

import os

import pytest

from hasys.resources.application.os_user_lookup import Account
from hasys.resources.application.process import CommandSpec, _build_environment

ROOT = Account(0, 0, "root", "/root")


@pytest.mark.parametrize(
    ("machine_env", "encoding"),
    [
        ({"LANG": "ko_KR.UTF-8"}, "ko_KR.UTF-8"),
        ({"LANG": "ko_KR.UTF-8", "LC_ALL": "ko_KR.eucKR"}, "ko_KR.eucKR"),
        ({"LC_CTYPE": "C.UTF-8"}, None),  # set by Python itself
        ({}, None),
    ],
)
def test_program_inherits_file_name_encoding_but_not_message_language(
    machine_env: dict[str, str], encoding: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without the encoding, Java reads a Korean file name as question marks."""
    for name in ("LANG", "LC_ALL", "LC_CTYPE"):
        monkeypatch.delenv(name, raising=False)
    for name, value in machine_env.items():
        monkeypatch.setitem(os.environ, name, value)
    env = _build_environment(CommandSpec(("true",)), ROOT)
    assert (env.get("LC_CTYPE"), "LANG" in env, "LC_ALL" in env) == (encoding, False, False)
    assert _build_environment(CommandSpec(("true",), environment={"LC_CTYPE": "C"}), ROOT)["LC_CTYPE"] == "C"
