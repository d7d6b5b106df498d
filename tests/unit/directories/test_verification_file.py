"""Test the stored position of a verification, including the files that earlier releases and crashes leave."""

import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.directories.protocol.messages import VerificationPosition, VerificationState
from hasys.directories.storage.verification_file import VerificationFile

GOLDEN = bytes.fromhex(
    "2d5a836b0000004546000000000000000000000000000003e800000001000000026e3200000002000000046461746100"
    "000001ff00000000000000010000000000000002000000000000000300000001000000026e32"
)
STATE = VerificationState(1000, {"n2": VerificationPosition((b"data", b"\xff"), 1, 2, 3)}, ("n2",))
ONLY_TIME = VerificationState(1000, {}, ())


@pytest.mark.parametrize(
    ("content", "expected"),
    [(GOLDEN, STATE), (b"", ONLY_TIME), (GOLDEN.replace(b"data", b"dbta"), ONLY_TIME), (GOLDEN + b"old", ONLY_TIME)],
    ids=["whole", "earlier-release", "torn", "not-truncated"],
)
def test_file_is_read_and_replaced(tmp_path: Path, content: bytes, expected: VerificationState) -> None:
    path, directory = tmp_path / "compared", os.open(tmp_path, os.O_RDONLY)
    path.write_bytes(content)
    os.utime(path, (0, 1000))
    file = VerificationFile(directory, Mock(run_in_thread=lambda job, on_done: on_done(job())))
    assert file.state == expected
    file.store(STATE)
    os.close(directory)
    assert (path.read_bytes(), path.stat().st_mtime) == (GOLDEN, 1000)
