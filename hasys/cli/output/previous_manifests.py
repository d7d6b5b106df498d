"""``hasys config get --previous``, which recovers earlier versions of objects from their change events."""

import json
from collections.abc import Sequence
from typing import Any

import click

from hasys.api.schema.kinds import Ref
from hasys.api.schema.render import dump_yaml
from hasys.cli.cluster_connection import ClusterClient
from hasys.cli.object_selection import Selection, Target
from hasys.cli.output.printing import print_json
from hasys.model.coded_messages import msg
from hasys.model.errors import NotFound, Refused
from hasys.v1 import objects_pb2 as pb


async def fetch_previous_manifests(cluster: ClusterClient, selection: Selection, steps: int) -> list[Any]:
    """Return the manifest of each named object as it was ``steps`` changes ago.

    Raises ``NotFound`` if no such change is recorded, and ``Refused`` if several groups had an object of that name.
    """
    if not selection.has_names:
        raise click.UsageError(
            msg(
                "previous_manifest.name_required",
                "--previous requires a NAME; 'hasys events GROUP' lists the changed objects",
            )
        )
    response = await cluster.list("Event", selection.group)
    newest_first = sorted(
        (o.event for o in response.objects if o.event.before), key=lambda e: -e.metadata.resource_version
    )
    return [_previous_manifest(newest_first, target, selection.group, steps) for target in selection.targets]


def _previous_manifest(newest_first: Sequence[pb.Event], target: Target, group: str, steps: int) -> Any:
    changes = [
        (ref, event) for event in newest_first if _matches_target(ref := Ref.of_key(event.regarding), target, group)
    ]
    if len(groups := sorted({ref.group for ref, _ in changes})) > 1:
        raise Refused(
            msg(
                "selection.ambiguous_name",
                "{name} exists in several groups ({groups}); select one with -g GROUP",
                name=target.name,
                groups=", ".join(groups),
            )
        )
    if len(changes) < steps:
        raise NotFound(
            msg(
                "previous_manifest.not_recorded",
                "{kind}/{name}: no version that old is recorded",
                kind="/".join(target.kinds),
                name=target.name,
            )
        )
    return json.loads(changes[steps - 1][1].before)


def _matches_target(ref: Ref, target: Target, group: str) -> bool:
    return ref.kind in target.kinds and ref.name == target.name and group in ("", ref.group, ref.name)


def print_manifests(manifests: Sequence[Any], output: str) -> None:
    """Print the manifests in a form that ``hasys apply`` accepts."""
    if output == "json":
        print_json(
            manifests[0] if len(manifests) == 1 else {"apiVersion": "hasys/v1", "kind": "List", "items": manifests}
        )
    else:
        click.echo("---\n".join(map(dump_yaml, manifests)), nl=False)
