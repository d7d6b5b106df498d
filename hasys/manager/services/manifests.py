"""The ``Manifests`` service, which converts between text and objects with the same code as the command line."""

import asyncio
import json
from collections.abc import Iterable

from hasys.api.schema.kinds import Ref, copy_object, kind_of, unwrap
from hasys.api.schema.manifest import InvalidManifest, load
from hasys.api.schema.prose_fields import set_prose
from hasys.api.schema.render import dump_yaml, to_json
from hasys.api.schema.validation import check_object
from hasys.features.migration.importing import detection, hasys_v5, keepalived, pacemaker, patroni, safekit
from hasys.features.migration.importing.result import MAX_INPUT_CHARS, ImportResult, node_argument_error
from hasys.manager.rpc_dispatch import Requester
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import encode_codes, msg
from hasys.model.errors import Refused
from hasys.model.terms import standard_manifest
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as objects

SOURCE_NAME = "text"
"""The file name under which error messages refer to the pasted text."""
_SERVER_SET_FIELDS = ("uid", "generation", "resource_version", "created", "deleting")


class Manifests:
    """Parses, renders and imports manifests for every logged-in user. No method contacts a cluster."""

    async def read(self, request: pb.ReadRequest, requester: Requester) -> pb.Manifest:
        """Parse a manifest. Errors in the text are part of the response, so that the form can show them."""
        return await asyncio.to_thread(_parse_manifest, request.text, validate=request.rules)

    async def write(self, request: pb.WriteRequest, requester: Requester) -> pb.Manifest:
        """Render objects as YAML and JSON. Raises ``Refused`` if an object has no kind."""
        if any(kind_of(obj) is None for obj in request.objects):
            raise Refused(msg("manager_api.object_without_kind", "an object has no kind"))
        return await asyncio.to_thread(_render_manifest, request.objects)

    async def translate(self, request: pb.TranslateRequest, requester: Requester) -> pb.Translated:
        """Convert the configuration of another product to a manifest. Raises ``Refused``."""
        if len(request.text) > MAX_INPUT_CHARS:
            raise Refused(
                msg(
                    "manager_api.import_too_large",
                    "the configuration file is larger than {limit} KiB",
                    limit=MAX_INPUT_CHARS >> 10,
                )
            )
        if not request.nodes:
            raise Refused(msg("manager_api.nodes_missing", "specify the nodes that may run the group"))
        if error := next(filter(None, map(node_argument_error, request.nodes)), ""):
            raise Refused(error)
        imported = await asyncio.to_thread(_translate_imported_config, request)
        response = pb.Translated()
        if imported.objects:
            text = dump_yaml({"kind": "List", "items": imported.objects})
            response.manifest.CopyFrom(await asyncio.to_thread(_parse_manifest, text))
        set_prose(response, left=imported.skipped, notes=[*imported.advice, *imported.notes, *imported.unneeded])
        return response


def _parse_manifest(text: str, *, validate: bool = False) -> pb.Manifest:
    try:
        parsed = load([(SOURCE_NAME, text)]).objects
        violations = [fault for obj in parsed for fault in check_object(obj)] if validate else []
        manifest = _render_manifest(parsed)
        manifest.faults.extend(
            pb.Misread(fault=_violation_to_proto(fault.ref, fault.field, fault.message)) for fault in violations
        )
        return manifest
    except InvalidManifest as error:
        faults = [
            pb.Misread(line=fault.line, fault=_violation_to_proto(fault.ref, fault.field, fault.message))
            for fault in error.faults
        ]
        return pb.Manifest(faults=faults)


def _violation_to_proto(ref: Ref, field: str, message: str) -> api_pb2.Fault:
    return api_pb2.Fault(key=ref.key(), field=field, message=message, codes=encode_codes(message))


def _render_manifest(originals: Iterable[objects.Object]) -> pb.Manifest:
    """Render copies of the objects without their status and without the metadata that the server sets."""
    cleaned = [copy_object(obj) for obj in originals]
    for obj in cleaned:
        for name in _SERVER_SET_FIELDS:
            unwrap(obj).metadata.ClearField(name)  # type: ignore[arg-type]
    data = [to_json(obj, status=False) for obj in cleaned]
    return pb.Manifest(
        objects=cleaned,
        yaml="---\n".join(map(dump_yaml, data)),
        json=json.dumps(data),
        standard_yaml="---\n".join(map(dump_yaml, standard_manifest(data))),
    )


def _translate_imported_config(request: pb.TranslateRequest) -> ImportResult:
    """Translate the text. The result has no objects if nothing of the service could be imported."""
    text, nodes = request.text, request.nodes
    products = detection.detect_text(text)
    if not products and (reason := detection.explain_unsupported_format(text)):
        raise Refused(reason)
    products = products or [request.product]
    match products[0] if len(products) == 1 else request.product if request.product in products else "":
        case "keepalived":
            result = keepalived.translate(text, nodes)
            result.check_equivalent()
            result.objects = result.objects if keepalived.has_service(result) else []
            return result
        case "pacemaker":
            cluster = pacemaker.translate(text, nodes)
            if cluster.has_groups:
                cluster.check_equivalent()
            else:
                cluster.objects = []
            return cluster
        case "patroni":
            return patroni.translate(text, nodes)
        case "safekit":
            return safekit.translate(text, safekit.ImportOptions(nodes, request.group or "module"))
        case "hasys-v5":
            return hasys_v5.translate(text, hasys_v5.ImportOptions(request.group or "ha-group", nodes))
    raise Refused(
        msg(
            "manager_api.import_undetected",
            "cannot tell which product this configuration belongs to; use 'hasys config import PRODUCT FILE'",
        )
    )
