"""Extract and remove a tree of source files, as a deployment or a package manager does."""

import subprocess
import sysconfig
import tarfile
import tempfile
import time
from functools import cache
from pathlib import Path

FILES = 3200


@cache
def _archive() -> tempfile._TemporaryFileWrapper[bytes]:
    """Return an uncompressed archive of the first source files of the installed Python packages."""
    packages = Path(sysconfig.get_path("purelib"))
    files = sorted(packages.rglob("*.py"))[:FILES]
    assert len(files) == FILES, f"{packages} has only {len(files)} source files"
    directories = {parent for file in files for parent in file.parents if packages in parent.parents}
    file = tempfile.NamedTemporaryFile(suffix=".tar")  # noqa: SIM115
    with tarfile.open(file.name, "w", format=tarfile.GNU_FORMAT) as archive:
        for path in sorted((*directories, *files)):
            archive.add(path, str(path.relative_to(packages)), recursive=False)
    return file


def _files_per_second(*command: str) -> float:
    start = time.perf_counter()
    subprocess.run(command, check=True)
    return FILES / (time.perf_counter() - start)


def extract_rate(directory: str) -> float:
    """Run ``tar x`` in a new subdirectory, and return the files per second."""
    return _files_per_second("tar", "xf", _archive().name, "-C", tempfile.mkdtemp(prefix="tree", dir=directory))


def remove_rate(directory: str) -> float:
    """Run ``rm -r`` on a tree that :func:`extract_rate` has left, and return the files per second."""
    if not any(Path(directory).glob("tree*")):
        extract_rate(directory)
    return _files_per_second("rm", "-r", str(next(Path(directory).glob("tree*"))))
