"""``hasys manager approve``: review and run a task that was requested in the web manager."""

import asyncio
import difflib
import hashlib
import shlex
import sys
from collections.abc import Iterator
from contextlib import suppress

import click

from hasys.cli.cluster_connection import ClusterClient, run_with_client
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.output_translation import echo, translate, warn
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import HasysError, NotFound, Refused, TimedOut
from hasys.model.log_format import escape_unprintable
from hasys.model.stored_commands import respell_arguments
from hasys.model.task_states import RUNNING, SUCCEEDED, WAITING, describe_not_waiting
from hasys.util.waiting import Attempts
from hasys.v1 import api_pb2 as api

_POLL_SECONDS = 0.3
_MAX_SILENCE_SECONDS = 600.0
"""How long to follow a task whose node does not respond. Some tasks restart the node's processes."""
_COMMANDS_WITH_SECRET_RESULTS = frozenset(("backup", "cert", "config", "data", "manager", "node", "--exec"))


@click.command()
@click.argument("code", required=False)
@click.option("--reject", is_flag=True, help="Reject the task instead of running it.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
@context_option
def approve(code: str | None, reject: bool, yes: bool) -> None:
    """Review and run a task that was requested in the web manager.

    The manager shows a CODE when a task needs more permissions than the user has there. This command shows who
    requested the task and exactly what it runs, and asks for confirmation. The task then runs as root on its node.
    The command works on any server, even without a majority. Without CODE, it lists the tasks that wait for approval.
    """
    if code is None:
        _print_waiting(run_with_client(_list_waiting))
        return
    task = run_with_client(lambda cluster: _find(cluster, code.strip().lower()))
    if task.state != WAITING:
        raise Refused(describe_not_waiting(task.id, task.state))
    if reject:
        run_with_client(lambda cluster: cluster.cancel_task(task))
        echo(msg("cli_approve.rejected", t"Rejected task {task.id}."))
        return
    for line in describe(task):
        echo(line)
    if not yes:
        _confirm()
    run_with_client(lambda cluster: _approve_and_follow(cluster, task))


def describe(task: api.Task) -> Iterator[str]:
    """Yield everything that determines what the task does. The requester's texts cannot hide or imitate other lines."""
    yield msg("cli_approve.requester", "Requested by: {actor}", actor=escape_unprintable(task.actor))
    yield msg("cli_approve.title", "Description by the requester: {title}", title=escape_unprintable(task.spec.title))
    if task.spec.input:
        yield msg("cli_approve.input", "Standard input:")
        yield from _quote(task.spec.input)
    for name, content in sorted(task.spec.files.items()):
        digest = hashlib.sha256(content).hexdigest()
        yield msg(
            "cli_approve.file",
            "File {name} ({size} bytes, SHA-256 {digest})",
            name=name,
            size=len(content),
            digest=digest,
        )
        # Invalid bytes must not hide a script, so only compressed or encrypted content is left out.
        text = content.decode(errors="replace")
        if text.count("\ufffd") * 10 < len(text):
            yield from _quote(text)
        elif content:
            yield msg("cli_approve.binary_file", "  This file is not text. Approve only if you trust its source.")
    for name in sorted(task.spec.secrets):
        yield msg("cli_approve.secret", "The requester supplies {option}, which is not shown.", option=f"--{name}")
    if difference := _diff_with_base(task.spec):
        yield msg("cli_approve.difference", "The input differs from base.yaml in these lines:")
        yield from _quote("\n".join(difference))
    yield msg("cli_approve.command", "Runs as root on {node}: {command}", node=task.node, command=_command_line(task))
    yield from _describe_data_risks(task.spec)
    if _COMMANDS_WITH_SECRET_RESULTS.intersection(_words_of(task.spec)):
        yield msg(
            "cli_approve.secret_results",
            "WARNING: the web manager receives the result, which can contain keys, tokens or the data of a service.",
        )
    if {"protect", "--client"} <= _words_of(task.spec):
        yield msg("cli_approve.runs_client", "WARNING: the command after --client runs as root, even with --dry-run.")


def _words_of(spec: api.TaskSpec) -> set[str]:
    """Return the words of the command as it will run, without ``=VALUE``."""
    return {argument.partition("=")[0] for argument in respell_arguments(spec.arguments)}


def _describe_data_risks(spec: api.TaskSpec) -> Iterator[str]:
    """Yield the consequences of a ``hasys data`` command that its harmless name could hide."""
    words = _words_of(spec)
    chooses_repository = spec.secrets or words & {"--repository", "--passphrase-file", "--secret-file"}
    if {"data", "backup"} <= words and chooses_repository:
        yield msg(
            "cli_approve.exports_data",
            "WARNING: all data of the group and the cluster's configuration, with its passwords, go to the "
            "repository, where the requester can read them. Approve only if you know the repository and would trust "
            "the requester as root.",
        )
    if {"data", "backup"} <= words and words & {"--disable", "--every", "--keep", "--no-append-only"}:
        yield msg(
            "cli_approve.changes_backups",
            "WARNING: these settings decide whether backups are taken, and when the existing ones are deleted.",
        )
    if {"data", "restore"} <= words and chooses_repository:
        yield msg(
            "cli_approve.imports_programs",
            "WARNING: a restore from this repository installs its settings and programs, which run as root. Approve "
            "only if you know who can write to the repository.",
        )
    if {"data", "restore", "--save-to"} <= words:
        yield msg(
            "cli_approve.writes_copy", "WARNING: root writes the service's files to the directory after --save-to."
        )
    if "data" in words and words & {"--passphrase-file", "--secret-file"}:
        yield msg(
            "cli_approve.uses_local_secret",
            "WARNING: the requester has named a file on the node as a secret. Its content can reach the repository.",
        )


def _diff_with_base(spec: api.TaskSpec) -> list[str]:
    """Return the change that a settings form requests. ``hasys apply`` refuses it unless the base is what is stored."""
    command = [argument for argument in spec.arguments if argument not in ("--prune", "--check-programs")]
    if command != ["apply", "-f", "-", "--base", "base.yaml"] or not spec.files.get("base.yaml"):
        return []
    base = spec.files["base.yaml"].decode(errors="replace")
    return list(difflib.unified_diff(base.split("\n"), spec.input.split("\n"), lineterm=""))[2:]


def _command_line(task: api.Task) -> str:
    return escape_unprintable(shlex.join(["hasys", *respell_arguments(task.spec.arguments)]))


def _quote(text: str) -> Iterator[str]:
    return (f"  | {escape_unprintable(line)}" for line in text.removesuffix("\n").split("\n"))


def _confirm() -> None:
    if not sys.stdin.isatty():
        raise Refused(
            msg(
                "cli_failover.not_confirmed",
                "not confirmed, so nothing was done; run this command on a terminal, or add --yes in a script",
            )
        )
    click.confirm(translate(msg("cli_approve.confirm", "Run this task"), err=True), abort=True, err=True)


async def _node_names(cluster: ClusterClient) -> list[str]:
    return [node.name for node in (await cluster.status()).nodes]


async def _find(cluster: ClusterClient, code: str) -> api.Task:
    """Ask all nodes at once, so that a dead one causes no delay."""
    requests = {asyncio.ensure_future(cluster.task(node, code)): node for node in await _node_names(cluster)}
    try:
        for request in asyncio.as_completed(requests):
            with suppress(HasysError):
                return await request
    finally:
        for pending in requests:
            pending.cancel()
        await asyncio.gather(*requests, return_exceptions=True)
    errors = [str(error) for request in requests if not isinstance(error := request.exception(), NotFound)]
    advice = msg(
        "cli_approve.unknown_code", t"no task has the code {code!r}: run 'hasys manager approve' to list the codes"
    )
    raise NotFound(join_texts("; ", [advice, *errors]))


async def _list_waiting(cluster: ClusterClient) -> list[api.Task]:
    tasks: list[api.Task] = []
    for result in await asyncio.gather(*map(cluster.tasks, await _node_names(cluster)), return_exceptions=True):
        if isinstance(result, HasysError):
            warn(str(result))
        elif isinstance(result, BaseException):
            raise result
        else:
            tasks += [task for task in result if task.state == WAITING]
    return tasks


def _print_waiting(tasks: list[api.Task]) -> None:
    if not tasks:
        echo(msg("cli_approve.none_waiting", "No task is waiting for approval."))
    for task in tasks:
        click.echo(f"{task.id}  {task.node}  {escape_unprintable(task.actor)}  {_command_line(task)}")


async def _approve_and_follow(cluster: ClusterClient, task: api.Task) -> None:
    task = await cluster.approve_task(task)
    warn(msg("cli_approve.started", t"Started task {task.id}. It continues if you press Ctrl-C."))
    async for _ in (attempts := Attempts(_MAX_SILENCE_SECONDS, _POLL_SECONDS)):
        try:
            previous, task = task, await cluster.task(task.node, task.id)
        except HasysError as error:
            obstacle = str(error)
            continue
        click.echo(task.output[len(previous.output) :], nl=False)
        click.echo(task.errors[len(previous.errors) :], nl=False, err=True)
        if task.state != RUNNING:
            break
        attempts.end_in(_MAX_SILENCE_SECONDS)
    else:
        raise TimedOut(obstacle)
    if task.state != SUCCEEDED:
        raise Refused(msg("cli_approve.failed", t"task {task.id} did not succeed ({task.state})"))
