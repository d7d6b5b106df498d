"""Test what the end of a rescan does to the tool that it runs."""

import os
import sys

from hasys.linux import procfs
from hasys.util.commands import Process
from hasys.util.waiting import wait_until


def test_killed_rescan_lets_its_tool_finish(tmp_path):
    os.mkfifo(fifo := tmp_path / "fifo")
    program = "import sys; from hasys.linux.disks import rescan; rescan._run(*sys.argv[1:])"
    tool = ["sh", "-c", 'echo $$ >"$0"; read line <"$0"', fifo]
    with Process([sys.executable, "-c", program, *tool], timeout=100) as rescan:
        pid = int(fifo.read_text())
        assert wait_until(lambda: pid not in procfs.process_tree(rescan._child.pid), 30)
        assert rescan.poll() is None, "the rescan waits for the tool"
    assert procfs.started_at(pid)
    fifo.write_text("\n")
