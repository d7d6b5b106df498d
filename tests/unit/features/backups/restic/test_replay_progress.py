"""Test that a replay of binary logs is waited for while it makes progress, and only then."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.features.backups.mariadb.log_chain import LogDirectory
from hasys.features.backups.mariadb.progress import wait_while_working
from hasys.linux import disk_work
from hasys.model.errors import Refused
from hasys.util import waiting
from tests.support.messages import pattern


@pytest.mark.parametrize(("sign", "ends_at"), [("disk", 240), ("mariadb-bin.000002", 240), ("error.log", 60)])
def test_replay_ends_an_hour_after_its_last_progress(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, sign: str, ends_at: int
) -> None:
    def work() -> None:
        (tmp_path / sign).write_bytes(bytes(len(minutes[:180])))

    def sample(_: object) -> dict[str, disk_work.ThreadSample]:
        return {"server": disk_work.ThreadSample(len(minutes[:180]) << 30 * (sign == "disk"), len(minutes), False)}

    minutes = list[float]()
    monkeypatch.setattr(waiting, "clock", Mock(now=lambda: 60.0 * len(minutes), sleep=minutes.append))
    monkeypatch.setattr(disk_work, "sample_threads", sample)
    with pytest.raises(Refused, match=pattern("program.stalled")):
        wait_while_working(work, LogDirectory(tmp_path, 0))
    assert len(minutes) == ends_at
