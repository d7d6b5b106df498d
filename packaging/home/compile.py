"""Compile bytecode for the running Python, and remove the bytecode of deleted source files."""

import compileall
import sys
from pathlib import Path

HOME = Path(__file__).parent
for directory in (HOME / "lib" / "all", HOME / "lib" / f"python{sys.version_info[0]}.{sys.version_info[1]}"):
    compileall.compile_dir(directory, quiet=2, force=True)
for cache in HOME.rglob("__pycache__"):
    for code in cache.iterdir():
        if not (cache.parent / f"{code.name.partition('.')[0]}.py").exists():
            code.unlink()
    if not any(cache.iterdir()):
        cache.rmdir()
