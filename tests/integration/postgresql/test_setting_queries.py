"""Test the queries for configured values against a script in place of postgres."""

import getpass
import os
from types import SimpleNamespace

import pytest

from hasys.resources.driver import PermanentError
from hasys.resources.postgresql.local_instance_discovery import query_settings
from tests.support.messages import pattern

POSTGRES = """#!/bin/sh
case $4 in port) echo 5432;; log_directory) echo /srv/기록;; *) echo 알 수 없는 설정 >&2; exit 1;; esac
"""


def test_path_in_euc_kr_is_exact_and_an_error_is_readable(tmp_path):
    (tmp_path / "postgres").write_text(POSTGRES, "euc_kr")
    (tmp_path / "postgres").chmod(0o755)
    cluster = SimpleNamespace(bin_dir=tmp_path, config=tmp_path / "postgresql.conf", user=getpass.getuser())
    port, directory = query_settings(cluster, ["port", "log_directory"]).values()
    assert (port, os.fsencode(directory)) == ("5432", "/srv/기록".encode("euc_kr"))
    with pytest.raises(PermanentError, match=pattern("postgresql.settings_unreadable", output="알 수 없는 설정")):
        query_settings(cluster, ["unknown", "port"])
