"""What the agent asks of the package job (:mod:`.job`), and the files through which they and an operator talk."""

import argparse
import secrets
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Protocol

from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.util import async_commands, dataclass_json
from hasys.util.files import read_or_empty, replace_file

ADMIT, MIGRATE, CONFIRM = "admit", "migrate", "confirm"
FOLLOW, RESTRICT, REVERT, HOLD = "follow", "restrict", "revert", "hold"
LOG_NAME = "hasys-packages"
LOG_COMMAND = f"journalctl -t {LOG_NAME}"
JOB_TIMEOUT_SECONDS = 6 * 3600.0
"""How long the agent waits for a job. The job itself continues."""
_JOB_MODULE = "hasys.reconciler.upgrades.job"


@dataclass(frozen=True, slots=True)
class Restriction:
    """The hold and the pins of a package on the Active and on this node, in the form of the comparison."""

    hold: bool
    pins: str
    own_pins: str


@dataclass(frozen=True, slots=True)
class Request:
    """A running agent may send this to the job of a later version of hasys."""

    action: str
    group: str
    may_install: bool = True
    versions: Mapping[str, str] = field(default_factory=dict)
    restrictions: Mapping[str, Restriction] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Outcome:
    changes: tuple[str, ...] = ()
    problem: str = ""
    is_postponed: bool = False
    """Whether the scripts have yet to run, because a package manager has the lock."""


def refusal_file(config: NodeConfig, group: str) -> Path:
    """Return the file that says why a group does not start on this node."""
    return config.run_dir / "packages" / f"{group}.refused"


def permission_file(config: NodeConfig, group: str) -> Path:
    """Return the file with which an operator allows the older packages. It is the renamed refusal."""
    return config.run_dir / "packages" / f"{group}.allowed"


@dataclass(frozen=True, slots=True)
class Refusal:
    installed: Mapping[str, str]
    needed: Mapping[str, str]
    """It is empty if the postponed script of the installed version has failed."""


def ask_permission(config: NodeConfig, group: str, refusal: Refusal) -> bool:
    """Return whether an operator has overridden this refusal, or else leave it for ``hasys data downgrade``.

    The permission stays for the group's other units, and for the job that can read the record.
    """
    content, permission = dataclass_json.encode(refusal), permission_file(config, group)
    with suppress(OSError):  # The start is refused all the same.
        if read_or_empty(permission) == content:
            return True
        permission.unlink(missing_ok=True)
        permission.parent.mkdir(mode=0o700, exist_ok=True)
        replace_file(refusal_file(config, group), content, durable=False)
    return False


async def run_job(
    config: NodeConfig, request: Request, module: str = _JOB_MODULE, limits: Sequence[str] = ()
) -> Outcome:
    """Run the job in a unit of its own, so that neither a cancellation nor the end of the agent interrupts dpkg."""
    file = config.run_dir / "packages" / f"{secrets.token_hex(8)}.request"
    reply = file.with_suffix(".outcome")
    settings = (f"SyslogIdentifier={LOG_NAME}", "KillMode=process", *limits)
    argv = ["systemd-run", "--quiet", "--collect", "--wait", f"--unit={LOG_NAME}-{file.stem}"]
    argv += (f"--property={setting}" for setting in settings)
    try:
        file.parent.mkdir(mode=0o700, exist_ok=True)
        replace_file(file, dataclass_json.encode(request), durable=False)
        job = (sys.executable, "-P", "-m", module, config.path, file)
        await async_commands.run([*argv, *job], timeout=JOB_TIMEOUT_SECONDS)
        outcome: Outcome = dataclass_json.decode(Outcome, read_or_empty(reply))
        reply.unlink()
    except (OSError, dataclass_json.DecodeError) as error:
        return Outcome(problem=describe_failure(error))
    return outcome


class _Job(Protocol):
    @property
    def outcome(self) -> Outcome: ...

    def run(self) -> None: ...


def serve(create_job: Callable[[NodeConfig, Request], _Job]) -> None:
    """Be the program that :func:`run_job` has started."""
    parser = argparse.ArgumentParser(description="Change software for the agent. For internal use only.")
    parser.add_argument("config", type=Path)
    parser.add_argument("request", type=Path)
    file = (args := parser.parse_args()).request
    job, problem = create_job(load(args.config), dataclass_json.decode(Request, file.read_bytes())), ""
    file.unlink()
    try:
        job.run()
    except OSError as error:
        problem = describe_failure(error)
    except HasysError as error:
        problem = error.args[0]
    outcome = replace(job.outcome, problem=problem)
    replace_file(file.with_suffix(".outcome"), dataclass_json.encode(outcome), durable=False)


def describe_failure(error: Exception) -> str:
    return msg(
        "upgrades.job_failed",
        "cannot check the packages against the data ({error}); see '{command}'",
        error=error,
        command=LOG_COMMAND,
    )
