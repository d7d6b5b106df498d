"""Test the comparison of PostgreSQL's shared memory with that of the machine."""

import pytest

from hasys.linux import procfs
from hasys.resources.postgresql.configuration.trial_start import find_memory_shortage

MEMINFO = "MemTotal:  1048576 kB\nSwapTotal:  1048576 kB\nHugePages_Free:  0\nHugetlb:  524288 kB"


@pytest.mark.parametrize(
    ("megabytes", "huge_pages", "overcommit", "fits"),
    [
        (2048, "try", 0, True),
        (2049, "try", 0, False),
        (512, "on", 0, True),
        (513, "ON", 0, False),
        (513, "on", 9, True),
    ],
)
def test_memory_that_the_running_server_uses_counts_as_available(megabytes, huge_pages, overcommit, fits, monkeypatch):
    monkeypatch.setattr(procfs, "read_value", lambda path: str(overcommit))
    assert (find_memory_shortage(megabytes, {"huge_pages": huge_pages}, MEMINFO) == "") is fits
