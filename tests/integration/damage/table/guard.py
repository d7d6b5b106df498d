"""The files of the guard."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from hasys.config.policy_mode import Mode, StepNumber
from hasys.config.policy_mode_file import SavedMode
from hasys.guard import crash_log, filtered_address_list_file, gateway, ownership_tokens, worker_thread
from hasys.guard.state_file import PersistentState, StateFile
from tests.support.damage import Outcome, StoredFile, record_files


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


FILES = [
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
