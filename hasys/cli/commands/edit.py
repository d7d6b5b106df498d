"""The ``hasys config edit`` command, which changes one stored object in a text editor."""

import os
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

import click

from hasys.api.schema.kinds import KINDS, metadata, ref_of
from hasys.api.schema.manifest import Manifests, load
from hasys.api.schema.render import dump_yaml, manifest_of
from hasys.cli.cluster_connection import ClusterClient, run_with_client, timeout_option
from hasys.cli.cluster_context_selection import context_option
from hasys.cli.commands.apply import announce_dropped_settings
from hasys.cli.editor import run_editor
from hasys.cli.manifest_sources import read_manifest_files
from hasys.cli.name_completion import group_option
from hasys.cli.object_selection import Selection, complete_selection, parse_targets, raise_if_not_found
from hasys.cli.output_translation import echo, warn
from hasys.model.coded_messages import msg
from hasys.model.errors import Conflict, Refused
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.group_settings.address import fetch_objects
from hasys.workflows.group_settings.fields import check_on_nodes
from hasys.workflows.manifests.apply import apply_manifests, fetch_stored_objects
from hasys.workflows.manifests.dropped_settings import find_dropped_settings
from hasys.workflows.manifests.ocf_check import check_ocf_resources
from hasys.workflows.manifests.warnings import find_warnings

_MAX_ATTEMPTS = 5
"""How often the write is tried. A status report between the last read and the write also makes it fail."""
_IMMEDIATE_EXIT_SECONDS = 1.5
"""An editor that exits sooner has probably passed the file to a window of another process."""


@click.command()
@click.argument("what", metavar="KIND NAME", nargs=-1, shell_complete=complete_selection)
@group_option("The object's group, if several groups have an object of that name.")
@timeout_option("60s", "for another group to release an address or disk")
@context_option
def edit(what: Sequence[str], group: str, timeout: float) -> None:
    """Change one object in a text editor.

    Opens the object's manifest in $VISUAL or $EDITOR, and applies it when you close the editor. Some changes restart
    the resource. If the manifest is invalid, or if another user has changed the object in the meantime, nothing is
    applied and your file is kept.

    To change what a module defines, use 'hasys config set' instead, because an upgrade of
    the module reverts such changes.
    """
    selection = Selection(parse_targets(what), group)
    if len(selection.targets) != 1 or not selection.has_names:
        raise click.UsageError(msg("cli_edit.one_object", "specify one object, as KIND NAME or KIND/NAME"))
    original, module_warning = run_with_client(lambda cluster: _fetch_editable(cluster, selection))
    text = dump_yaml(manifest_of(original, standard=sys.stdout.isatty())).encode()  # A script may edit with sed.
    descriptor, name = tempfile.mkstemp(prefix="hasys-edit-", suffix=".yaml")  # Private: a manifest can hold passwords.
    with os.fdopen(descriptor, "wb") as file:
        file.write(text)
    path = Path(name)
    try:
        opened = time.monotonic()
        run_editor(path)
        if path.read_bytes().strip() in (text.strip(), b""):
            echo(msg("cli_edit.cancelled", "no changes were made"))
            if time.monotonic() - opened < _IMMEDIATE_EXIT_SECONDS:
                warn(
                    msg(
                        "cli_edit.editor_did_not_wait",
                        "the editor exited immediately; if it opens a window, make it wait, as in EDITOR='code --wait'",
                    )
                )
        else:
            manifests = _load_edited(path, original)
            if sys.stdin.isatty():  # A script may change the manifest first, and the service afterward.
                run_with_client(lambda cluster: _check_edited(cluster, manifests))
            announce_dropped_settings(find_dropped_settings(manifests.objects, {ref_of(original): original}))
            run_with_client(lambda cluster: _apply_edited(cluster, manifests, original, timeout))
            for line in (*find_warnings(manifests.objects), *filter(None, [module_warning])):
                warn(line)
    except BaseException:
        _keep_if_changed(path, text)
        raise
    path.unlink()


async def _fetch_editable(cluster: ClusterClient, selection: Selection) -> tuple[pb.Object, str]:
    """Return the selected object, and a warning if a module created its group."""
    objects, not_found = await selection.fetch_named(cluster)
    raise_if_not_found(not_found)
    obj, ref = objects[0], ref_of(objects[0])
    if not KINDS[ref.kind].user_writable:
        raise Refused(msg("cli_edit.read_only_kind", t"objects of kind {ref.kind} cannot be edited"))
    group = ref.name if ref.kind == "Group" else ref.group
    groups = (await cluster.list("Group")).objects if group else ()
    if not any(other.group.metadata.name == group and other.group.spec.module.name for other in groups):
        return obj, ""
    return obj, msg(
        "cli_edit.group_from_module",
        t"a module created group {group}, so 'hasys module upgrade' resets what the module defines",
    )


def _load_edited(path: Path, original: pb.Object) -> Manifests:
    """Parse the edited file. Raises ``Refused`` if it describes other objects, whose versions nothing has checked."""
    manifests = load(read_manifest_files([str(path)]))
    if [ref_of(obj) for obj in manifests.objects] != [ref_of(original)]:
        raise Refused(
            msg(
                "cli_edit.identity_changed",
                "the file must contain only {ref}; use 'hasys apply' to create or rename objects",
                ref=ref_of(original),
            )
        )
    return manifests


async def _check_edited(cluster: ClusterClient, manifests: Manifests) -> None:
    """Refuse a mistake that would take the service down, as ``hasys config set`` does."""
    if group := ref_of(manifests.objects[0]).group:
        await check_on_nodes(cluster, manifests.objects, await fetch_objects(cluster, group))


async def _apply_edited(cluster: ClusterClient, manifests: Manifests, original: pb.Object, timeout: float) -> None:
    """Apply the edited object. Raises ``Conflict`` if its stored manifest differs from the one that the user saw.

    The resource version also increases with each change of the status, so the version from before the editor opened
    would report false conflicts. The write is therefore conditional on the version of a fresh read.
    """
    ref = ref_of(original)
    for line in await check_ocf_resources(cluster, manifests):
        warn(line)
    for attempt in range(1, _MAX_ATTEMPTS + 1):
        current = (await fetch_stored_objects(cluster, [ref])).get(ref)
        if (
            current is None
            or metadata(current).uid != metadata(original).uid
            or manifest_of(current) != manifest_of(original)
        ):
            raise Conflict(
                msg("cli_edit.conflict", t"{ref} was changed or deleted while you were editing it; nothing was applied")
            )
        metadata(manifests.objects[0]).resource_version = metadata(current).resource_version
        try:
            async for applied, action in apply_manifests(cluster, manifests, timeout):
                click.echo(f"{applied} {action}")
        except Conflict:
            if attempt == _MAX_ATTEMPTS:
                raise
        else:
            return


def _keep_if_changed(path: Path, original_text: bytes) -> None:
    """After a failure, print where the user's changes are, or remove the file if it has none."""
    if not path.exists() or path.read_bytes() == original_text:
        path.unlink(missing_ok=True)
    else:
        warn(msg("cli_edit.file_kept", t"your changes are saved in {path}"))
