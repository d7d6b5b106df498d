"""Find the shared libraries that a program needs, as the dynamic linker would, without running anything."""

import os
import re
import struct
from typing import BinaryIO

from hasys.comparison.machine import Machine
from hasys.model.value_class import value_class
from hasys.util.files import open_without_blocking

_LOAD, _DYNAMIC = 1, 2
"""The types of ELF segments."""
_NEEDED, _STRING_TABLE, _RPATH, _RUNPATH = 1, 5, 15, 29
"""The tags of entries in the dynamic segment."""
_MAX_SEGMENTS, _MAX_DYNAMIC_BYTES, _MAX_STRING_BYTES, _MAX_LIBRARIES = 256, 65536, 4096, 300
_DEFAULT_DIRECTORIES = ("/lib64", "/usr/lib64", "/lib", "/usr/lib")
_CACHED_PATH = re.compile(rb"(?<=\0)/[!-~]+\.so[!-~]*(?=\0)")


@value_class
class ElfFile:
    """The dynamic linking information of an ELF file."""

    target: tuple[int, int]
    """The word size and the processor, which a library must share with its program."""
    needed: tuple[str, ...] = ()
    search_path: tuple[str, ...] = ()


@value_class
class Libraries:
    """The libraries that a program loads at its start, directly or through other libraries."""

    found: tuple[str, ...] = ()
    missing: tuple[str, ...] = ()


def read_elf(machine: Machine, path: str) -> ElfFile | None:
    """Return the linking information of a file, or None if it is not a valid ELF file."""

    def read() -> ElfFile | None:
        try:
            with open(machine.root + path, "rb", opener=open_without_blocking) as file:
                return _parse_elf(file)
        except OSError, ValueError, OverflowError, struct.error:
            return None

    return machine.derive("elf", path, read)


def _parse_elf(file: BinaryIO) -> ElfFile | None:
    header = file.read(64)
    if header[:4] != b"\x7fELF" or len(header) < 64:
        return None
    is_wide, order = header[4] == 2, "<" if header[5] == 1 else ">"
    processor, table, entry_size, count = struct.unpack_from(
        order + ("18xH12xQ14xHH" if is_wide else "18xH8xI10xHH"), header
    )
    segments = []
    for index in range(min(count, _MAX_SEGMENTS)):
        file.seek(table + index * entry_size)
        segments.append(struct.unpack_from(order + ("I4xQQ8xQ" if is_wide else "III4xI"), file.read(56)))
    entries: list[tuple[int, int]] = []
    for kind, offset, _, size in segments:
        if kind == _DYNAMIC:
            file.seek(offset)
            entries += struct.iter_unpack(order + ("qQ" if is_wide else "iI"), file.read(min(size, _MAX_DYNAMIC_BYTES)))
    address = dict(entries).get(_STRING_TABLE, -1)
    strings = [
        o + address - start for kind, o, start, size in segments if kind == _LOAD and 0 <= address - start < size
    ]

    def values(*tags: int) -> list[str]:
        texts = []
        for tag, offset in entries if strings else ():
            if tag in tags:
                file.seek(strings[0] + offset)
                texts.append(file.read(_MAX_STRING_BYTES).partition(b"\0")[0].decode(errors="replace"))
        return texts

    search_path = tuple(directory for value in values(_RPATH, _RUNPATH) for directory in value.split(":"))
    return ElfFile((header[4], processor), tuple(values(_NEEDED)), search_path)


def find_libraries(machine: Machine, program: str) -> Libraries:
    """Return the libraries of a program, given by its path without symbolic links."""
    return machine.memoize(("libraries", program), lambda: _resolve_all(machine, program))


def _resolve_all(machine: Machine, program: str) -> Libraries:
    main = read_elf(machine, program)
    if main is None:
        return Libraries()
    resolved: dict[str, str | None] = {}
    pending = [(program, main)]
    while pending and len(resolved) < _MAX_LIBRARIES:
        path, elf = pending.pop(0)
        directories = [*_search_path(path, elf), *_search_path(program, main)]
        for name in elf.needed:
            if name not in resolved:
                library = resolved[name] = _resolve(machine, name, directories, main.target)
                if library and (parsed := read_elf(machine, library)):
                    pending.append((library, parsed))
    return Libraries(
        tuple(sorted(path for path in resolved.values() if path)),
        tuple(sorted(name for name, path in resolved.items() if path is None)),
    )


def _search_path(path: str, elf: ElfFile) -> list[str]:
    return [re.sub(r"\$ORIGIN|\$\{ORIGIN\}", lambda _: os.path.dirname(path), entry) for entry in elf.search_path]


def _resolve(machine: Machine, name: str, directories: list[str], target: tuple[int, int]) -> str | None:
    """Return the path of a library, "" if it may lie in a place that is off limits, or None if it is missing."""
    cache = machine.derive("cache", "/etc/ld.so.cache", lambda: _read_linker_cache(machine))
    own = [name] if "/" in name else [f"{directory}/{name}" for directory in directories]
    for candidate in (*own, *cache.get(name, ()), *(f"{directory}/{name}" for directory in _DEFAULT_DIRECTORIES)):
        location = machine.locate(candidate)
        if location.is_off_limits:
            return ""
        if location.is_file and (elf := read_elf(machine, location.path)) and elf.target == target:
            return location.path
    return None


def _read_linker_cache(machine: Machine) -> dict[str, list[str]]:
    """Return the paths in /etc/ld.so.cache by file name."""
    paths: dict[str, list[str]] = {}
    for match in _CACHED_PATH.findall(machine.read_bytes("/etc/ld.so.cache", 16 * 1024 * 1024)):
        paths.setdefault(os.path.basename(match.decode()), []).append(match.decode())
    return paths
