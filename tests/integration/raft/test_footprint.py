"""Test which modules the store and the agent load."""

from __future__ import annotations

import subprocess
import sys

import pytest


@pytest.mark.parametrize("module", ["hasys.store.main", "hasys.reconciler.main"])
def test_process_does_not_load_cryptography_at_start(module: str) -> None:
    """It costs 9 MB. PySyncObj would load it for passwords that are unused, and the agent needs it for databases."""
    script = f"import {module}, sys; print([m for m in sys.modules if m.startswith('cryptography')])"
    result = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    assert result.stdout.strip() == "[]"


def test_cryptography_imported_before_engine_stays_usable() -> None:
    script = (
        "import cryptography.x509, hasys.store.raft.core, sys;"
        "from cryptography.hazmat.primitives import hashes; print(hashes.SHA256().name)"
    )
    result = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    assert result.stdout.strip() == "sha256"


def test_cryptography_can_be_imported_after_engine() -> None:
    script = (
        "import hasys.store.raft.core; from cryptography.hazmat.primitives import hashes; print(hashes.SHA256().name)"
    )
    result = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    assert result.stdout.strip() == "sha256"
