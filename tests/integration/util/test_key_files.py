"""Test that a pipe in place of a key or a certificate is refused. Opening it would stop the process."""

import os
from pathlib import Path

import pytest

from hasys.api.client.tls import read_pem
from hasys.model.errors import ConfigRefused
from hasys.util.certificate_validity import read_names, read_validity
from hasys.util.tls import tls_context
from tests.support.messages import pattern


def test_pipe_is_refused(tmp_path: Path) -> None:
    os.mkfifo(pipe := tmp_path / "node.key")
    (file := tmp_path / "ca.crt").touch()
    for files in ((pipe, file, file), (file, pipe, file), (file, file, pipe)):
        with pytest.raises(OSError, match=pattern("files.not_regular")):
            tls_context(*files, server=True)
    for read in (read_names, read_validity, lambda path: read_pem("key", path)):
        with pytest.raises(ConfigRefused, match=r"node\.key"):
            read(pipe)
