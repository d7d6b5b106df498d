"""The ``hasys menu`` command: a numbered menu that needs no full-screen terminal and no running cluster.

The menu prints and runs ordinary hasys commands, so their checks, confirmations and history entries apply.
"""

import contextlib
import shlex
import signal
import subprocess
import sys
import termios
import unicodedata
from collections.abc import Callable, Sequence
from pathlib import Path

import click

from hasys.api.client import load_context
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.service_state import is_lone_survivor
from hasys.cli.cluster_context_selection import context_option, require_context_path
from hasys.cli.menu.repairs import NodeAction, Repair, Situation, find_repairs, is_held_locally
from hasys.cli.menu.situation import process_rows, read_situation
from hasys.cli.output.cluster_status_tables import format_no_quorum
from hasys.cli.output.printing import make_time_formatter, print_message, print_table, print_wrapped, styled_state
from hasys.cli.output.status_headline import describe_situation
from hasys.cli.output_translation import echo, translate
from hasys.config import NodeConfig
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError, Refused
from hasys.node.config_discovery import load_local_config
from hasys.node.installation.systemd_unit_installer import is_service_installed, node_unit_name, stop_service
from hasys.util import systemd
from hasys.v1 import api_pb2 as api

_BACK = msg("menu.back", "Back")
_NOT_CONFIRMED = msg("cli.not_confirmed", "not confirmed; nothing was done")


@click.command()
@click.option("--config", "config_path", type=click.Path(path_type=Path), metavar="FILE",
              help="The member's node.yaml. Default: this machine's, in /etc/hasys.")  # fmt: skip
@context_option
def menu(config_path: Path | None) -> None:
    """Operate this node from a numbered menu: start, stop, process status and repair.

    The menu works on any terminal, without a majority, and while hasys is stopped. It prints each command that it runs,
    and asks for confirmation before it interrupts a service or can lose data. See 'hasys help daily-operation'.
    """
    if not (sys.stdin.isatty() and sys.stdout.isatty()):
        raise Refused(msg("menu.needs_terminal", "the menu needs a terminal; in a script, use the other commands"))
    context = require_context_path()
    with contextlib.suppress(EOFError):
        ConsoleMenu(context, _load_member(config_path, load_context(context).cluster)).run()


def _load_member(path: Path | None, cluster: str) -> NodeConfig | HasysError:
    """Return the member of ``cluster`` on this machine, or the error for the entries that need one."""
    try:
        config = load_local_config(path)
        if config.cluster != cluster:
            raise Refused(
                msg(
                    "menu.other_cluster",
                    "{node} is a member of {other}, not of {cluster}; select its cluster with --context",
                    node=config.name,
                    other=config.cluster,
                    cluster=cluster,
                )
            )
    except HasysError as error:
        if path is not None:
            raise
        return error
    return config


class ConsoleMenu:
    """The main loop and the entries of the menu."""

    def __init__(self, context: Path, member: NodeConfig | HasysError) -> None:
        self._context, self._member = context, member

    def run(self) -> None:
        """Show the menu until the operator quits. Raises :class:`EOFError` at the end of the input."""
        entries: list[tuple[str, Callable[[], object]]] = [
            (msg("menu.status", "Cluster status"), lambda: self._run_command("status")),
            (msg("menu.processes", "Process status"), self._show_processes),
            (msg("menu.start_group", "Start a group"), self._start_group),
            (msg("menu.stop_group", "Stop a group"), self._stop_group),
            (msg("menu.switchover", "Switch a group over to another node"), self._switch_over),
            (msg("menu.start_node", "Start hasys on this node"), self._start_node),
            (msg("menu.stop_node", "Stop hasys on this node"), self._stop_node),
            (msg("menu.repair", "Repair"), self._repair),
            (msg("menu.events", "Recent events"), lambda: self._run_command("events", "--limit", "15")),
        ]
        while True:
            click.echo()
            self._print_headline(self._read_situation())
            if (entry := _choose(entries, msg("menu.quit", "Quit"))) is None:
                return
            try:
                entry()
            except HasysError as error:
                print_message(concat("hasys: ", error))
            except KeyboardInterrupt:
                click.echo()
            _ask(msg("menu.continue", "Press Enter to return to the menu"))

    def _read_situation(self) -> Situation:
        return read_situation(self._member if isinstance(self._member, NodeConfig) else None)

    def _print_headline(self, situation: Situation) -> None:
        cluster = load_context(self._context).cluster
        echo(
            msg(
                "menu.title",
                "hasys menu   cluster {cluster}   node {node}",
                cluster=cluster,
                node=situation.node or "-",
            )
        )
        if situation.status is None:
            echo(msg("menu.no_response", "no member responds"))
        else:
            for line in describe_situation(situation.status, make_time_formatter()):
                print_message(line)
            if not (situation.status.cluster.quorum or is_lone_survivor(situation.status)):
                print_message(format_no_quorum(situation.status.cluster))
        if repairs := find_repairs(situation):
            echo(msg("menu.repairs_available", "available repairs: {count}", count=len(repairs)))

    def _run_command(self, *args: str) -> None:
        click.echo(f"$ hasys {shlex.join(args)}")
        if args[:2] == ("data", "quarantine") or (args[0] == "recover" and isinstance(self._member, NodeConfig)):
            args = (*args, "--config", str(self._local_member().path))
        # Ctrl-C is for the command alone. Unlike SIG_IGN, a handler is not inherited.
        previous = signal.signal(signal.SIGINT, lambda *_: None)
        try:
            # The command is interactive.
            subprocess.run([sys.executable, "-P", "-m", "hasys", "--context", self._context, *args], check=False)  # noqa: TID251
        finally:
            signal.signal(signal.SIGINT, previous)

    # ------------------------------------------------------------ groups

    def _choose_group(self) -> tuple[Situation, api.StatusResponse, api.GroupView] | None:
        situation = self._read_situation()
        if situation.status is None:
            raise Refused(situation.error)
        if not situation.status.groups:
            raise Refused(msg("menu.no_groups", "the cluster has no groups; see 'hasys help protect-a-service'"))
        width = max(len(group.name) for group in situation.status.groups)
        group = _choose(
            [(f"{g.name:{width}}  {translate(g.phase)}  {g.active}".rstrip(), g) for g in situation.status.groups]
        )
        return None if group is None else (situation, situation.status, group)

    def _start_group(self) -> None:
        if (chosen := self._choose_group()) is None:
            return
        _, status, group = chosen
        self._run_command("start" if status.cluster.quorum else "recover", group.name)

    def _stop_group(self) -> None:
        if (chosen := self._choose_group()) is None:
            return
        situation, status, group = chosen
        question = msg("menu.confirm_stop_group", "Stop {group}? Its clients lose the service", group=group.name)
        _require_yes(question)
        if not status.cluster.quorum and group.name in situation.overridden:
            self._run_command("resolve", group.name, "--node", situation.node, "--role", "standby")
        else:
            self._run_command("stop", group.name)

    def _switch_over(self) -> None:
        if chosen := self._choose_group():
            name = chosen[2].name
            _require_yes(msg("menu.confirm_switchover", "Move {group}? The service is briefly interrupted", group=name))
            self._run_command("switchover", name)

    # ------------------------------------------------------------ this node

    def _local_member(self) -> NodeConfig:
        if isinstance(self._member, HasysError):
            raise self._member
        return self._member

    def _installed_member(self) -> NodeConfig:
        config = self._local_member()
        if not (systemd.is_running() and is_service_installed(config)):
            raise Refused(
                msg(
                    "menu.not_a_service",
                    "{node} is not installed as a systemd service; run 'hasys install --config FILE --start', "
                    "or use the tool that starts "
                    "hasys on this machine",
                    node=config.name,
                )
            )
        return config

    def _show_processes(self) -> None:
        config = self._local_member()
        rows = [(role, styled_state(state), pid, restarts) for role, state, pid, restarts in process_rows(config)]
        print_table(("PROCESS", "STATE", "PID", "RESTARTS"), rows)
        status = self._read_situation().status
        if status is not None:
            resources = [
                (f"{group.name}/{resource.name}", styled_state(resource.state), get_prose(resource, "message"))
                for group in status.groups
                if status.cluster.quorum or group.active  # The stored states of resources are outdated otherwise.
                for resource in group.resources
                if resource.node == config.name
            ]
            if resources:
                click.echo()
                print_table(("RESOURCE", "STATE", "MESSAGE"), resources)

    def _start_node(self) -> None:
        config = self._installed_member()
        click.echo(f"$ systemctl start {node_unit_name(config)}")
        systemd.start(node_unit_name(config))
        echo(msg("menu.node_started", "hasys is running on {node}", node=config.name))

    def _stop_node(self) -> None:
        config, situation = self._installed_member(), self._read_situation()
        for line in _consequences_of_stop(situation):
            print_message(line)
        _require_yes(msg("menu.confirm_stop_node", "Stop hasys on {node}", node=config.name))
        click.echo(f"$ systemctl stop {node_unit_name(config)}")
        stop_service(config)
        echo(msg("menu.node_stopped", "hasys is stopped on {node}; it starts again at the next boot", node=config.name))

    # ------------------------------------------------------------ repair

    def _repair(self) -> None:
        situation = self._read_situation()
        repairs = find_repairs(situation)
        if situation.status is None:
            print_message(situation.error)
        for group in situation.status.groups if situation.status else ():
            if cause := get_prose(group, "reason") or ("" if group.redundant else get_prose(group, "alone")):
                print_message(concat(group.name, ": ", cause))
        if not repairs:
            print_message(msg("menu.no_repairs", "the menu has no repair to offer; 'hasys doctor' checks this machine"))
        elif repair := _choose([(repair.label, repair) for repair in repairs]):
            self._apply_repair(repair)

    def _apply_repair(self, repair: Repair) -> None:
        if repair.warning:
            print_message(repair.warning)
            if _ask(msg("menu.type_to_confirm", "To continue, type {name}", name=repair.subject)) != repair.subject:
                raise Refused(_NOT_CONFIRMED)
            if repair not in find_repairs(self._read_situation()):  # The question may have been open for long.
                raise Refused(msg("menu.situation_changed", "the state has changed meanwhile; nothing was done"))
        if repair.action is NodeAction.REPLACE_PEER:
            self._replace_peer(repair.subject)
        else:
            self._run_command(*repair.action)

    def _replace_peer(self, peer: str) -> None:
        current = ",".join(next(m.addresses for m in self._local_member().members if m.name == peer))
        question = msg("menu.ask_addresses", "Addresses of the new machine [{addresses}]", addresses=current)
        self._run_command("node", "replace", peer, peer, f"--address={_ask(question) or current}")


def _consequences_of_stop(situation: Situation) -> list[str]:
    """Return what happens to the groups of this node, and to the cluster, when hasys stops here."""
    if (status := situation.status) is None:
        return [msg("menu.stop_unknown", "No member responds, so any group that runs on this node may stop.")]
    lines = []
    for group in status.groups:
        is_here = group.active == situation.node
        if not status.cluster.quorum:
            if is_held_locally(situation, group):
                lines.append(
                    msg(
                        "menu.stop_without_majority",
                        "WARNING: {group} stops, because it cannot move without a majority.",
                        group=group.name,
                    )
                )
        elif is_here and "Standby" in group.nodes.values():
            lines.append(msg("menu.stop_moves", "{group} moves to another node.", group=group.name))
        elif is_here:
            lines.append(
                msg(
                    "menu.stop_interrupts",
                    "WARNING: {group} may stop, because no other node is ready.",
                    group=group.name,
                )
            )
    voters = [node for node in status.nodes if node.role != "Observer"]
    remaining = sum(node.name != situation.node and node.state != "Lost" for node in voters)
    if status.cluster.quorum and 2 * remaining <= len(voters):
        lines.append(
            msg("menu.stop_loses_quorum_two_nodes", "The other node continues without a majority.")
            if status.cluster.policy or status.cluster.absent_voter
            else msg("menu.stop_loses_quorum", "WARNING: the cluster loses its majority, so ALL groups stop.")
        )
    return lines


def _ask(question: str) -> str:
    """Return a line of input, ignoring earlier keystrokes, which must not answer a question that was not yet shown."""
    termios.tcflush(sys.stdin, termios.TCIFLUSH)
    return unicodedata.normalize("NFKC", input(f"{translate(question)}: ")).strip()


def _require_yes(question: str) -> None:
    if _ask(concat(question, " [y/N]")).lower() not in ("y", "yes", "예", "네"):
        raise Refused(_NOT_CONFIRMED)


def _choose[Item](options: Sequence[tuple[str, Item]], leave: str = _BACK) -> Item | None:
    """Show numbered options, and return the value of the chosen one, or None if the operator leaves."""
    values = {str(number): value for number, (_, value) in enumerate(options, 1)}
    for number, label in (*enumerate((label for label, _ in options), 1), (0, leave)):
        print_wrapped(f"{number:3}  {translate(label)}", 3)
    while (answer := _ask(msg("menu.select", "Enter a number"))) not in (*values, "0", "q"):
        if answer:
            echo(msg("menu.invalid_choice", "choose a number from 0 to {count}", count=len(options)))
    return values.get(answer)
