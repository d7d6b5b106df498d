"""Test that an installation without backups starts no service on partly restored files."""

from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from hasys.directories.control_protocol import Directory
from hasys.model.data_restore import BEGUN, CHANGING, DONE, Marker, Source
from hasys.model.errors import Refused
from hasys.resources.replicated_directory import marker_gate

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize("phase", [None, BEGUN, CHANGING, DONE])
async def test_only_mixed_files_are_refused(phase: str | None, monkeypatch: pytest.MonkeyPatch) -> None:
    markers = {"/a": None, "/b": phase and Marker("", "", Source(), phase=phase)}
    monkeypatch.setattr(marker_gate, "read_marker", markers.get)
    with pytest.raises(Refused) if phase == CHANGING else nullcontext():
        await marker_gate.MarkerGate("shop").pass_through(
            [Directory("a", "/a"), Directory("b", "/b")], 1, Mock(), Mock()
        )
