"""Give :mod:`hasys.util.name_service` its own files, and a script in place of getent."""

import os
from pathlib import Path

import pytest

from hasys.util import name_service

_FILES = {
    "nsswitch.conf": "passwd: files ldap\ngroup: files [SUCCESS=merge] ldap\nhosts: files dns\n",
    "passwd": "# comment\nbroken:x:a:b:::\napp:x:900:901:App:/srv/app:/bin/sh\n+::::::\n",
    "group": "app:x:901:\nssl-cert:x:902:other,app\napple:x:903:apple\n",
    "hosts": "127.0.0.1 localhost # comment\n\n::1 ip6-localhost LocalHost\n",
}


def replace_name_service(monkeypatch: pytest.MonkeyPatch, directory: Path, script: str) -> Path:
    """Return the file to which the script appends its arguments. It runs in ``directory``."""
    for name, text in _FILES.items():
        (directory / name).write_text(text)
    (directory / "getent").write_text(f'#!/bin/sh\ncd "{directory}"; shift; echo "$*" >>calls\n{script}\n')
    (directory / "getent").chmod(0o755)
    monkeypatch.setenv("PATH", f"{directory}:{os.environ['PATH']}")
    monkeypatch.setattr(name_service, "ETC", directory)
    monkeypatch.setattr(name_service, "_database", name_service._UserDatabase())
    return directory / "calls"
