"""The instructions for starting a member whose directory the user copies, instead of using a join token."""

from pathlib import Path

from hasys.cli.output_translation import echo
from hasys.config import Member
from hasys.model.coded_messages import msg
from hasys.node import paths as node_paths
from hasys.node.creation.cluster_directory import start_command_without_systemd


def print_copy_instructions(member: Member, cluster: str, out: Path) -> None:
    """Print where to copy the member's directory below ``out``, and how to start it with and without systemd."""
    cluster_dir = node_paths.CLUSTERS_DIR / cluster
    echo(
        msg(
            "copy_instructions.copy",
            "  on {node}: copy {path}/ to {target}/, then run as root:",
            node=member.name,
            path=out / member.name,
            target=cluster_dir / member.name,
        )
    )
    echo(f"    hasys install --config {cluster_dir / member.name / 'node.yaml'} --start")
    echo(
        msg(
            "copy_instructions.without_systemd",
            "    or, without systemd: {command}",
            command=start_command_without_systemd(member, cluster_dir),
        )
    )
