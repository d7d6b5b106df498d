"""The files of the guard."""

import os
from collections.abc import Callable, Mapping
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest.mock import patch

from hasys.config.arbiter import NFS, ArbiterLocation
from hasys.config.policy_mode import Mode, StepNumber
from hasys.config.policy_mode_file import SavedMode
from hasys.guard import arbiter_share, crash_log, filtered_address_list_file, gateway, ownership_tokens, worker_thread
from hasys.guard.arbiter_storage import StorageSlot
from hasys.guard.state_file import PersistentState, StateFile
from hasys.lease.arbiter_records import Record, Write
from hasys.lease.disk_lock import ClaimBlock
from tests.support.damage import Outcome, Specimen, StoredFile, is_refused, outcomes, record_files


def _written_in_thread(
    name: str,
    starter: str,
    content: Callable[[int], Mapping[str, Any]],
    load: Callable[[Path], object],
    removal: Outcome = Outcome.REPAIRED,
) -> list[StoredFile]:
    return record_files(
        name,
        (starter, "guard/worker_thread.py:save"),
        lambda root, version: worker_thread.save(root / name, content(version)),
        lambda root: load(root / name),
        removal,
    )


def _prepare_arbiter_file(root: Path) -> Specimen:
    """A record that is older or zeroed is valid here. ``hasys.lease.arbiter_records`` notices the lost write."""
    slot = StorageSlot(ArbiterLocation(NFS, str(root / "locks")), "cluster", "n1", "n2", root)
    written = [Record(version, 0, False, ClaimBlock("n1", 3, version, 5.0, {})) for version in (1, 2)]

    def use(action: Callable[[arbiter_share.Share], object]) -> object:
        with (
            patch.object(arbiter_share, "check_mount"),
            patch.object(os, "O_DIRECT", 0),
            closing(arbiter_share.Share(slot)) as share,
        ):
            return action(share)

    with patch.object(arbiter_share, "check_mount"):
        arbiter_share.create_file(slot)
    use(lambda share: share.write(Write(written[0], 0, "")))
    older = (path := root / "locks").read_bytes()
    use(lambda share: share.write(Write(written[1], 1, "")))

    def read() -> Outcome:
        if is_refused(lambda: use(lambda share: share.read("n1")), path):
            return Outcome.REFUSED
        record = use(lambda share: share.read("n1")[0])
        assert record in written
        return Outcome.UNAFFECTED if record == written[1] else Outcome.REJECTED

    return Specimen(path, older, read)


FILES = [
    StoredFile(
        "share/locks",
        ("guard/arbiter_share.py:create_file",),
        _prepare_arbiter_file,
        outcomes(Outcome.REFUSED, flip=Outcome.REFUSED | Outcome.UNAFFECTED, older=Outcome.REJECTED),
    ),
    *_written_in_thread(
        "data/tokens",
        "guard/policy_source.py:provide",
        lambda epoch: {"web": epoch},
        ownership_tokens.load,
        Outcome.DROPPED,
    ),
    *_written_in_thread(
        "data/gateway",
        "guard/policy_source.py:_get_records_writer",
        lambda version: {"web": {"standalone": version == 2}, "db": {"superseded": True}},
        lambda path: gateway.load_records(path, tokens_path=path.parent),  # Any path that exists will do.
    ),
    *_written_in_thread(
        "data/gated",
        "guard/main.py:_build_dependencies",
        lambda version: {f"192.0.2.{version}": "eth0"},
        filtered_address_list_file.load,
    ),
    *_written_in_thread(
        "data/guard.notes", "guard/main.py:_build_dependencies", lambda epoch: {"held": {"web": epoch}}, crash_log.read
    ),
    *record_files(
        "run/plan.json",
        ("guard/state_file.py:save",),
        lambda root, epoch: StateFile(root / "run").save(PersistentState(released_epochs={"web": epoch})),
        lambda root: StateFile(root / "run").load(),
    ),
    *record_files(
        "data/policy",
        ("config/policy_mode_file.py:write",),
        lambda root, step: SavedMode(StepNumber(0, step), Mode(), absent=f"n{step}").write(root / "data/policy"),
        lambda root: SavedMode.read(root / "data/policy"),
    ),
]
