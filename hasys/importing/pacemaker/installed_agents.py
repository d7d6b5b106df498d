"""Read the OCF agents of this machine. The package does not import this module, so that it also loads on Windows."""

from __future__ import annotations

import re
from functools import lru_cache

from hasys.ocf.agents import agent_path

_MAX_FILE_BYTES = 1 << 20


@lru_cache(maxsize=64)
def read_installed_agent(agent: str) -> str | None:
    """Implement ``AgentReader`` for the shell agents on this machine. The agent is read and not run."""
    path = agent_path(agent)
    libraries = path.parents[2] / "lib"
    try:
        source = path.read_bytes() if path.is_file() else b""
        if not re.match(rb"#!.*sh\b", source) or b"<parameter" not in source:
            return None
        files = {file for name in ("heartbeat", path.parent.name) for file in (libraries / name).glob("*")}
        parts = [file.read_bytes() for file in files if file.is_file() and file.stat().st_size < _MAX_FILE_BYTES]
    except OSError:
        return None
    return b"\n".join([source, *parts]).decode("utf-8", "replace")
