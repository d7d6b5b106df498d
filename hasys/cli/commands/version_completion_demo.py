"""The small commands ``hasys version``, ``hasys completion`` and ``hasys demo``."""

import json
import textwrap
from ipaddress import IPv4Address, IPv6Address, ip_address

import click

from hasys import __version__
from hasys.cli.optional_dependencies import requires_extra
from hasys.model.coded_messages import msg

_WRAP_COLUMNS = 100
_NO_BREAK_SPACE = "\xa0"
"""Keeps a library's name and version on one line when the text is wrapped."""


@click.command()
@click.option(
    "-o", "--output", type=click.Choice(["text", "json"]), default="text", show_default=True, help="Output format."
)
def version(output: str) -> None:
    """Print the version of hasys and of the software that it runs on.

    The first line contains only the version of hasys. `hasys --version` prints just that line.
    """
    from hasys.node.doctor import software_versions

    facts = dict(software_versions.system_facts())
    libraries = {library.name: library.installed_version for library in software_versions.list_libraries()}
    if output == "json":
        click.echo(json.dumps({"version": __version__, **facts, "libraries": libraries}, indent=2))
        return
    click.echo(f"hasys {__version__}")
    facts["libraries"] = ", ".join(
        f"{name}{_NO_BREAK_SPACE}{installed or 'missing'}" for name, installed in libraries.items()
    )
    for name, value in facts.items():
        lines = textwrap.wrap(value, _WRAP_COLUMNS, break_long_words=False, break_on_hyphens=False)
        click.echo(f"{name:<11}" + f"\n{'':11}".join(lines).replace(_NO_BREAK_SPACE, " "))


_INSTALL_HINTS = {
    "bash": 'eval "$(hasys completion bash)"      # in ~/.bashrc',
    "zsh": 'eval "$(hasys completion zsh)"       # in ~/.zshrc, after compinit',
    "fish": "hasys completion fish | source     # in ~/.config/fish/config.fish",
}


@click.command()
@click.argument("shell", type=click.Choice(list(_INSTALL_HINTS)))
def completion(shell: str) -> None:
    """Print the completion script for a shell.

    \b
    bash:  eval "$(hasys completion bash)"      in ~/.bashrc
    zsh:   eval "$(hasys completion zsh)"       in ~/.zshrc, after compinit
    fish:  hasys completion fish | source      in ~/.config/fish/config.fish
    """
    from click.shell_completion import get_completion_class

    from hasys.cli.main import app

    completion_class = get_completion_class(shell)
    assert completion_class is not None, "click supports every shell that the argument accepts"
    click.echo(f"# {_INSTALL_HINTS[shell]}")
    click.echo(completion_class(app, {}, "hasys", "_HASYS_COMPLETE").source())


@click.command()
@click.option("--keep", is_flag=True, help="Leave the cluster running and print commands to try.")
@click.option("--data", is_flag=True, help="Run a PostgreSQL that is replicated to both servers, and count its rows.")
@click.option(
    "--manager", is_flag=True, help="Open the web manager for the demo cluster, and simulate failures from there."
)
@click.option(
    "--listen",
    type=ip_address,
    metavar="ADDRESS",
    help="With --manager, the IP address of the page, or 0.0.0.0 for all. Default: 127.0.0.1.",
)
def demo(keep: bool, data: bool, manager: bool, listen: IPv4Address | IPv6Address | None) -> int:
    """Run a demo cluster on this machine (root).

    Creates three machines from Linux namespaces and a web server behind a virtual IP address, then simulates a power
    failure so that you can watch the failover.
    """
    from hasys.cli.feature_table import MANAGER_SERVER
    from hasys.lab.demo import run
    from hasys.lab.playground import LOOPBACK

    if listen and not manager:
        raise click.UsageError(msg("cli_demo.listen_needs_manager", "--listen applies only with --manager"))
    if manager:
        with requires_extra("manager"):
            MANAGER_SERVER.require()  # Fail before the cluster is created.
    return int(run(keep, data, manager, str(listen or LOOPBACK)))
