"""Query a Redis server and find its files, given the parameters of its resource agent."""

import glob
import os
import re
from collections.abc import Mapping
from pathlib import Path

from hasys.api.schema.kinds.ocf_resource import is_standard_agent
from hasys.model.coded_messages import program_output
from hasys.ocf.environment import SYSTEM_PATH
from hasys.resources import disk_threads, read_budget
from hasys.resources.driver import TemporaryError
from hasys.resources.read_budget import ReadBudget
from hasys.util import async_commands, launcher
from hasys.util.files import read_regular

SAVE_TIMEOUT_SECONDS = 600.0
_MAX_INCLUDE_DEPTH = 8
_SETTING = re.compile(r"""^[ \t]*([\w-]+)[ \t]++(["']?)(.*)\2(?<=\S)\s*$""", re.MULTILINE)
_DATA_FILES = {"appenddirname": "appendonlydir", "appendfilename": "appendonly.aof", "dbfilename": "dump.rdb"}


def is_redis(agent: str) -> bool:
    return is_standard_agent(agent, ("redis",))


async def query(parameters: Mapping[str, str], *command: str, timeout: float) -> str:
    """Return the response to a command. Connect as the resource agent does. Raise ``HasysError`` or ``OSError``."""
    file = parameters.get("config", "")
    lines = await disk_threads.access(file, _read_lines, file, ReadBudget())
    environment = {"PATH": SYSTEM_PATH}
    if passwords := [value for name, value in lines if name == "requirepass"]:
        environment["REDISCLI_AUTH"] = passwords[-1]
    socket = f"{parameters.get('rundir')}/{parameters.get('socket_name')}"
    program = parameters.get("client_bin", "redis-cli")
    argv = *await disk_threads.access(program, launcher.command_for, program), "-s", socket, *command
    return (await async_commands.run(argv, timeout=timeout, environment=environment)).stdout


async def save(parameters: Mapping[str, str]) -> None:
    """Make sure that the server's files have all of its data once it stops. Raise ``HasysError`` or ``OSError``."""
    file = parameters.get("config", "")
    settings = await disk_threads.access(file, read_settings, file, ReadBudget())
    if settings.get("appendonly") != "yes":
        response = (await query(parameters, "save", timeout=SAVE_TIMEOUT_SECONDS)).strip()
        if response != "OK":
            raise TemporaryError(program_output(f"SAVE: {response}"))


def list_data_files(parameters: Mapping[str, str]) -> dict[str, Path]:
    """Return the existing snapshot and append-only files by name. This blocks, and raises ``OSError``."""
    settings = _DATA_FILES | read_settings(parameters.get("config", ""), ReadBudget())
    directory = Path(parameters.get("rundir", ""), settings.get("dir", ""))  # The agent starts the server in rundir.
    return {path.name: path.resolve() for name in _DATA_FILES if (path := directory / settings[name]).exists()}


def _read_lines(file: str, budget: ReadBudget) -> list[tuple[str, str]]:
    """Return the name and the value of each setting in one file."""
    text = os.fsdecode(read_regular(Path(file), read_budget.MAX_BYTES))
    budget.spend_on_text(Path(file), text)
    return [(match[1], match[3]) for match in _SETTING.finditer(text)]


def read_settings(file: str, budget: ReadBudget, depth: int = 0) -> dict[str, str]:
    """Return the last value of each setting in a file and its includes. This blocks, and raises ``OSError``."""
    settings: dict[str, str] = {}
    for name, value in _read_lines(file, budget):
        settings[name.lower()] = value
        if name.lower() == "include" and depth < _MAX_INCLUDE_DEPTH:
            files = sorted(glob.glob(value)) if "\0" not in value else []
            budget.spend(Path(file), includes=len(files) or 1)
            for included in files:
                settings |= read_settings(included, budget, depth + 1)
    return settings
