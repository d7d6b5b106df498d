"""Test which modules a store process loads."""

import subprocess
import sys


def test_store_process_does_not_load_cryptography() -> None:
    """PySyncObj would load it for passwords that our transport does not use, at a cost of 9 MB per store."""
    script = "import hasys.store.main, sys; print([m for m in sys.modules if m.startswith('cryptography')])"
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
