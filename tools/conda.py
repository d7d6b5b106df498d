"""Install exactly the conda-forge packages of a lock file, such as those in ``packaging/python``.

Each line of a lock file has ``NAME=VERSION=BUILD`` and the package's SHA-256. ``tools/conda.sh`` runs this program. It
fetches the project's Python, so it must itself run on the system's, which is 3.11 on Debian 12.
"""

import argparse
import asyncio
import platform
import shutil
from pathlib import Path

import rattler

_PLATFORMS = {"x86_64": "linux-64", "aarch64": "linux-aarch64"}


async def install(hashes: dict[str, str], prefix: Path, machine: str, final_prefix: Path) -> None:
    """Create ``prefix``, whole or not at all. The paths that its files contain name ``final_prefix``."""
    subdir = rattler.Subdir(_PLATFORMS[machine])
    specs = ["{} =={} {}".format(*name.split("=")) for name in hashes]
    found = await rattler.Gateway().query(["conda-forge"], [subdir], specs, recursive=False)
    by_hash = {record.sha256.hex(): record for records in found for record in records if record.sha256}
    if missing := [name for name, digest in hashes.items() if digest not in by_hash]:
        raise SystemExit(f"conda: conda-forge has no package with the locked hash of {', '.join(missing)}")
    partial = prefix.with_name(f"partial-{prefix.name}")
    shutil.rmtree(partial, ignore_errors=True)
    await rattler.install(  # It checks each download against the hash of its record.
        [by_hash[digest] for digest in hashes.values()],
        partial,
        platform=subdir,
        alternative_target_prefix=final_prefix,
        execute_link_scripts=False,
        config=rattler.Config.from_toml("allow-hard-links = false"),  # A change to a file must not reach the cache.
        show_progress=False,
    )
    partial.rename(prefix)


def main() -> None:
    parser = argparse.ArgumentParser(prog="sh tools/conda.sh", description=__doc__.partition("\n")[0])
    parser.add_argument("lock", type=Path)
    parser.add_argument("prefix", type=Path, help="the directory to create")
    parser.add_argument("--machine", choices=_PLATFORMS, default=platform.machine())
    parser.add_argument("--final-prefix", type=Path, help="the directory from which the programs will run")
    arguments = parser.parse_args()
    prefix = arguments.prefix.absolute()
    hashes = dict(line.split() for line in arguments.lock.read_text("utf-8").splitlines() if not line.startswith("#"))
    asyncio.run(install(hashes, prefix, arguments.machine, arguments.final_prefix or prefix))


if __name__ == "__main__":
    main()
