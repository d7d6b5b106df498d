"""The ``--display-name`` option of the commands that create a group."""

from collections.abc import Callable

import click

from hasys.api.schema.manifest import load
from hasys.api.schema.render import to_yaml
from hasys.model.display_name import DISPLAY_NAME_LABEL


def display_name_option[CommandFunction: Callable[..., object]](command: CommandFunction) -> CommandFunction:
    help_text = "Name of the group in the web manager and in notifications, in any script."
    return click.option("--display-name", default="", metavar="TEXT", help=help_text)(command)


def with_display_name(manifest: str, display_name: str) -> str:
    """Return a manifest whose group has the display name. Without a name, the text is unchanged."""
    if not display_name:
        return manifest
    objects = load([("manifest", manifest)]).objects
    for obj in objects:
        if obj.HasField("group"):
            obj.group.metadata.labels[DISPLAY_NAME_LABEL] = display_name
    return "---\n".join(to_yaml(obj, status=False) for obj in objects)
