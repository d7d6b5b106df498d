"""Read the OCF agents of this machine. The package does not import this module, so that it also loads on Windows."""

import re
from functools import lru_cache

from hasys.ocf.agents import agent_path

_MAX_FILE_BYTES = 1 << 20
_PROSE = re.compile(rb"^[ \t]*#[^\n]*|<longdesc(?>.*?(?=</?longdesc))</longdesc>", re.MULTILINE | re.DOTALL)
_COMMAND = re.compile(rb"(?<![\w$])(attrd_updater|cibadmin|crm_(?:attribute|mon|node|resource|ticket)|stonith_admin)\b")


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


def find_pacemaker_commands(agent: str) -> list[str]:
    """Implement ``CommandFinder`` for the agents on this machine. The shared libraries work without Pacemaker."""
    path = agent_path(agent)
    try:
        source = path.read_bytes() if path.is_file() and path.stat().st_size < _MAX_FILE_BYTES else b""
    except OSError:
        return []
    return sorted({name.decode() for name in _COMMAND.findall(_PROSE.sub(b"", source))})
