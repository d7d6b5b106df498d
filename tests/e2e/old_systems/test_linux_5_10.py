"""Run the kernel tests of replicated directories in a Debian 11 guest."""

from collections.abc import Iterator

import pytest

from tests.e2e.old_systems.conftest import LIBRARIES, PortableSource
from tests.e2e.vm.vmlab import bullseye, qemu

PARTS = {
    "views_and_files": (
        "test_old_kernels.py test_views.py fs",
        "probe_accepts or view_reaches and shared and 5.10 or no_path or operator_mount or only_the_mounts"
        " or match_plain or shared_mapping",
    ),
    "takeover": ("test_old_kernels.py", "survives and 5.10"),
    "faults": ("test_disks.py test_views.py", "power_loss or hides_and_shows"),
    "data": ("test_fidelity.py test_scratch_layers.py", "setuid or never_reach"),
}
"""A representative part of the tests, as files and a ``-k`` expression. Emulation is too slow for the timed ones."""
_TIMEOUT_SECONDS = 3600

pytestmark = pytest.mark.timeout(_TIMEOUT_SECONDS)


@pytest.fixture(scope="module")
def guest(source: PortableSource, tmp_path_factory: pytest.TempPathFactory) -> Iterator[qemu.Guest]:
    image, directory = bullseye.ensure(), tmp_path_factory.mktemp("guest")
    with (directory / "disk").open("wb") as disk:
        disk.truncate(8 << 30)
    shares = [(str(source.directory), "/source"), *((str(p), str(p)) for p in (LIBRARIES, bullseye.PYTHON_PREFIX))]
    guest = qemu.Guest(
        image, "g1", directory, accelerator=qemu.probe(image), disks=[disk.name], shares=shares, memory=1536
    )
    guest.start()
    try:
        guest.wait_boot(timeout=240)
        assert guest.sh("uname -r").startswith("5.10.")
        guest.sh("modprobe -a fuse loop && mount --make-rshared / && chmod 1777 /state")  # systemd shares all mounts.
        yield guest
    finally:
        guest.stop()


@pytest.mark.parametrize("part", PARTS)
def test_kernel_tests_pass(guest: qemu.Guest, part: str) -> None:
    files, selection = PARTS[part]
    status, _ = guest.sh(
        f"cd /source/tests/integration/directories/kernel && PYTHONSAFEPATH=1 TMPDIR=/state HASYS_DIRECTORY_TIMEOUT=300"
        f" PYTHONPATH=/source:{bullseye.PYTHON_PREFIX}/portable:{LIBRARIES} PYTEST_DISABLE_PLUGIN_AUTOLOAD=1"
        f" {bullseye.PYTHON} -u -m pytest -v --tb=short --assert=plain -p pytest_timeout"
        f" -p no:cacheprovider --timeout=900 -m 'not deep' -k '{selection}' {files} >/dev/ttyS0 2>&1",
        timeout=_TIMEOUT_SECONDS,
        check=False,
    )
    assert status == 0, guest.console.read_text(errors="replace")[-20_000:]
