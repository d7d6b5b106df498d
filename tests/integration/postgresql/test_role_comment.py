"""Test the place in which a real server keeps the package versions of its group."""

import pytest

from hasys.resources.postgresql.role_comment import RoleComment
from tests.integration.postgresql.single_server import MARKS, single_server

pytestmark = MARKS


def test_comment_outlasts_a_crash_and_needs_a_running_server() -> None:
    with single_server() as server:
        comment = RoleComment(str(server.data))
        with server.running():
            assert comment.read() == ""
            comment.write("it's a+/=")
        with pytest.raises(ConnectionRefusedError):
            comment.read()
        with server.running():
            assert comment.read() == "it's a+/="
