"""Build the manual's site in out/site, and pack it as the web manager's online help in hasys/manager/help."""

import argparse
import gzip
import logging
import os
import shutil
from pathlib import Path

from mkdocs.commands.build import build
from mkdocs.commands.serve import serve
from mkdocs.config import load_config
from mkdocs.exceptions import Abort

ROOT = Path(__file__).resolve().parents[2]
CONFIG = ROOT / "mkdocs.yml"
HELP_DIR = ROOT / "hasys/manager/help"
_COMPRESSED_SUFFIXES = {".html", ".js", ".css", ".json", ".svg"}
_STATIC_HOST_FILES = {"404.html", "sitemap.xml", "sitemap.xml.gz", "search_index.js"}
"""The files that only a static web host uses, or a browser that opens the site's directory."""


def pack(site: Path, destination: Path) -> None:
    """Replace ``destination`` with a copy of the site in which text files are compressed, as the manager serves them."""
    partial = site.with_name(
        f"{site.name}.packed"
    )  # An interrupted run must not leave a directory that looks complete.
    shutil.rmtree(partial, ignore_errors=True)
    for source in site.rglob("*"):
        if source.is_dir() or source.name in _STATIC_HOST_FILES:
            continue
        target = partial / source.relative_to(site)
        target.parent.mkdir(parents=True, exist_ok=True)
        if source.suffix in _COMPRESSED_SUFFIXES:
            target.with_name(f"{target.name}.gz").write_bytes(gzip.compress(source.read_bytes(), 9, mtime=0))
        else:
            shutil.copyfile(source, target)
    shutil.rmtree(destination, ignore_errors=True)
    shutil.move(partial, destination)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tools.manual", description=__doc__)
    parser.add_argument("--serve", action="store_true", help="serve the site on 127.0.0.1, and rebuild it on changes")
    parser.add_argument("--port", type=int, default=8000, help="the port for --serve (default: 8000)")
    parser.add_argument("--no-strict", action="store_true", help="do not fail on a warning, such as a broken link")
    arguments = parser.parse_args()
    logging.basicConfig(format="manual: %(message)s")
    # MkDocs counts only the warnings that pass this level, and strict mode depends on the count.
    logging.getLogger("mkdocs").setLevel(logging.INFO if arguments.serve else logging.WARNING)
    os.chdir(ROOT)
    try:
        if arguments.serve:
            serve(str(CONFIG), dev_addr=f"127.0.0.1:{arguments.port}", strict=False)
            return
        config = load_config(str(CONFIG), strict=not arguments.no_strict)
        build(config)
    except Abort as error:
        raise SystemExit(f"manual: {error.message}") from None
    pack(Path(config.site_dir), HELP_DIR)


if __name__ == "__main__":
    main()
