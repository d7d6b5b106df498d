"""Query a Redis server and find its files, given the parameters of its resource agent."""

from __future__ import annotations

import glob
import os
import re
from collections.abc import Mapping
from pathlib import Path

from anyio import to_thread

from hasys.api.schema.kinds.ocf_resource import is_standard_agent
from hasys.model.coded_messages import program_output
from hasys.ocf.environment import SYSTEM_PATH
from hasys.resources.driver import TemporaryError
from hasys.util import async_commands
from hasys.util.files import read_regular

SAVE_TIMEOUT_SECONDS = 600.0
_MAX_INCLUDE_DEPTH = 8
_SETTING = re.compile(r"""^[ \t]*([\w-]+)[ \t]++(["']?)(.*)\2(?<=\S)\s*$""", re.MULTILINE)
_DATA_FILES = {"appenddirname": "appendonlydir", "appendfilename": "appendonly.aof", "dbfilename": "dump.rdb"}


def is_redis(agent: str) -> bool:
    return is_standard_agent(agent, ("redis",))


async def query(parameters: Mapping[str, str], *command: str, timeout: float) -> str:
    """Return the response to a command. Connect as the resource agent does. Raise ``HasysError`` or ``OSError``."""
    config = os.fsdecode(await to_thread.run_sync(read_regular, Path(parameters.get("config", ""))))
    environment = {"PATH": SYSTEM_PATH}
    if passwords := [value for name, _, value in _SETTING.findall(config) if name == "requirepass"]:
        environment["REDISCLI_AUTH"] = passwords[-1]
    socket = f"{parameters.get('rundir')}/{parameters.get('socket_name')}"
    argv = parameters.get("client_bin", "redis-cli"), "-s", socket, *command
    return (await async_commands.run(argv, timeout=timeout, environment=environment)).stdout


async def save(parameters: Mapping[str, str]) -> None:
    """Make sure that the server's files have all of its data once it stops. Raise ``HasysError`` or ``OSError``."""
    settings = await to_thread.run_sync(_read_settings, parameters.get("config", ""))
    if settings.get("appendonly") != "yes":
        response = (await query(parameters, "save", timeout=SAVE_TIMEOUT_SECONDS)).strip()
        if response != "OK":
            raise TemporaryError(program_output(f"SAVE: {response}"))


def list_data_files(parameters: Mapping[str, str]) -> dict[str, Path]:
    """Return the existing snapshot and append-only files by name. This blocks, and raises ``OSError``."""
    settings = _DATA_FILES | _read_settings(parameters.get("config", ""))
    directory = Path(parameters.get("rundir", ""), settings.get("dir", ""))  # The agent starts the server in rundir.
    return {path.name: path.resolve() for name in _DATA_FILES if (path := directory / settings[name]).exists()}


def _read_settings(file: str, depth: int = 0) -> dict[str, str]:
    settings: dict[str, str] = {}
    for name, _, value in _SETTING.findall(os.fsdecode(read_regular(Path(file)))):
        settings[name.lower()] = value
        if name.lower() == "include" and depth < _MAX_INCLUDE_DEPTH:
            for included in sorted(glob.glob(value)):
                settings |= _read_settings(included, depth + 1)
    return settings
