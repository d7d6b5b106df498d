"""Tests for the recognition of Oracle's processes, which must leave other instances on the node alone."""

import pytest

from hasys.resources.ocf.processes import find_command_line_pattern
from hasys.v1 import objects_pb2 as pb


@pytest.mark.parametrize(
    ("agent", "command_line", "is_match"),
    [
        ("oracle", "ora_pmon_ORCL\0\0\0", True),
        ("oracle", "db_dbw0_ORCL  \0", True),
        ("oracle", "ora_pmon_ORCL2\0", False),
        ("oracle", "ora_pmon_MY_ORCL\0", False),
        ("oracle", "grep\0ora_pmon_ORCL\0", False),
        ("oralsnr", "/opt/db/bin/tnslsnr\0listener\0-inherit\0", True),
        ("oralsnr", "/opt/db/bin/tnslsnr\0LISTENER2\0-inherit\0", False),
        ("oralsnr", "/opt/other/bin/tnslsnr\0LISTENER\0-inherit\0", False),
    ],
)
def test_only_processes_of_the_instance_match(agent: str, command_line: str, is_match: bool) -> None:
    spec = pb.OcfResourceSpec(agent=f"ocf:heartbeat:{agent}", parameters={"sid": "ORCL", "home": "/opt/db/"})
    pattern = find_command_line_pattern(spec)
    assert pattern is not None
    assert bool(pattern.match(command_line)) == is_match
