"""Load a module from the built-in library, a directory, or a signed archive."""

import os
import sys
from collections.abc import Callable, Mapping
from pathlib import Path

from hasys.api.schema.manifest_hints import did_you_mean_suffix
from hasys.cli.cluster_context_selection import current_cluster_dir
from hasys.cli.output_translation import is_korean_selected
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.modules import signed_archive
from hasys.modules.builtin import builtin_modules, parse_with_parts
from hasys.modules.definition import Module
from hasys.util.files import replace_file


def load_module(name: str, confirm_signer: Callable[[str, str], bool] | None) -> Module:
    """Return the module with this name, or from this directory or file. Raises :class:`Refused`.

    ``confirm_signer`` is called with the module's name and the key's fingerprint if the signing key is not trusted yet.
    If it is None, the module is only being inspected and no key becomes trusted.
    """
    path = Path(name)
    if name in builtin_modules():
        return builtin_modules()[name]
    if path.is_dir():
        return parse_with_parts(signed_archive.read_module_files(path), name)
    if not path.is_file():
        raise Refused(
            msg(
                "cli_module.not_found",
                "no module, directory or file named {name!r}{suggestion}",
                name=name,
                suggestion=did_you_mean_suffix(name, builtin_modules()),
            )
        )
    files, key = signed_archive.unpack(path.read_bytes(), name)
    module = parse_with_parts(files, name)
    trusted = _read_trusted_keys()
    if confirm_signer is not None and key not in trusted:
        if not confirm_signer(module.name, key):
            raise Refused(
                msg(
                    "cli_module.untrusted_signer",
                    t"{name} is signed by {key}; verify this fingerprint with the module's author, then add "
                    t"--key '{key}'",
                )
            )
        replace_file(_trusted_keys_file(), "".join(f"{fingerprint}\n" for fingerprint in (*trusted, key)).encode())
    return module


def localized(texts: Mapping[str, str]) -> str:
    """Return the text in the user's language, falling back to English."""
    korean = texts.get("ko", "") if is_korean_selected(sys.stdout, os.environ) else ""
    return korean or texts.get("en") or next(iter(texts.values()), "")


def _trusted_keys_file() -> Path:
    return current_cluster_dir() / "module-keys"


def _read_trusted_keys() -> tuple[str, ...]:
    try:
        return tuple(line for line in _trusted_keys_file().read_text("utf-8", "replace").splitlines() if line)
    except FileNotFoundError:
        return ()
