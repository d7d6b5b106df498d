"""Generate docs/reference/rpcs.md from the proto files and the tables of permissions."""

import ast
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from google.protobuf.descriptor import Descriptor, EnumDescriptor, FileDescriptor
from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorSet

from hasys.api.server.permissions import PERMISSION_TABLE, NodeAccess, rule_of
from hasys.manager.rpc_dispatch import AccessLevel
from hasys.manager.v1 import manager_pb2
from hasys.v1 import api_pb2
from tools.markdown_text import table, to_markdown

ROOT = Path(__file__).resolve().parent.parent
_CHILDREN = ("service", "method", "message_type", "nested_type", "field", "enum_type", "value")
"""The fields of descriptor messages that hold named declarations."""
_Type = Descriptor | EnumDescriptor


def render_page(notice: str) -> str:
    """Return the page with every service and RPC, and every type that they use."""
    comments, manager_levels = _read_comments(), _read_manager_access_levels()
    lines = [
        "# RPCs and messages",
        "",
        notice,
        "This page lists the calls of the cluster and of the web manager, and their messages. For connections, errors",
        "and SDKs, see [API and SDKs](api.md). For the defaults and limits of objects, see [Manifest fields](manifests.md).",
        "",
        "## Cluster services",
        "",
        "Every member that runs a store serves these calls over gRPC. Each call requires the given role or a higher one.",
        "[Roles and permissions](access.md) says in which groups the caller needs the role.",
        "",
        *_render_services(api_pb2.DESCRIPTOR, comments, _cluster_permission),
        "## Web manager services",
        "",
        "The web interface uses these calls. A call is `POST /api/SERVICE/METHOD`, with the full name of the service. The",
        "body is protobuf, or JSON with `Content-Type: application/json`. An error response is a",
        f"{_link(manager_pb2.Refusal.DESCRIPTOR)} with an HTTP status of 400 or higher. A call that concerns a group also",
        "requires a role in that group.",
        "",
        *_render_services(
            manager_pb2.DESCRIPTOR, comments, lambda service, rpc: _level(manager_levels[service.lower()], rpc)
        ),
        "## Messages and enums",
        "",
    ]
    types: dict[str, _Type] = {}
    for file in (api_pb2.DESCRIPTOR, manager_pb2.DESCRIPTOR):
        for service in file.services_by_name.values():
            for method in service.methods:
                _collect_types(method.input_type, types)
                _collect_types(method.output_type, types)
    for error_details in (api_pb2.Faults, manager_pb2.Refusal):
        _collect_types(error_details.DESCRIPTOR, types)
    for name in sorted(types, key=lambda name: (not name.startswith("hasys.v1."), name)):
        lines += _render_type(types[name], comments)
    return "\n".join(lines)


def _render_services(
    file: FileDescriptor, comments: dict[str, str], permission: Callable[[str, str], str]
) -> Iterator[str]:
    for service in file.services_by_name.values():
        yield from _heading(service.full_name, comments)
        rows = [
            (
                f"`{method.name}`",
                _link(method.input_type),
                "stream of " * method.server_streaming + _link(method.output_type),
                permission(service.name, method.name),
                comments.get(method.full_name, ""),
            )
            for method in service.methods
        ]
        yield from table(("RPC", "Request", "Response", "Allowed for", "Description"), rows)


def _cluster_permission(service: str, rpc: str) -> str:
    call = f"{service}/{rpc}"
    rules = [rule for (name, _), rule in PERMISSION_TABLE.items() if name == call] or [rule_of(call)]
    roles = " or ".join(map(str, sorted({rule.role for rule in rules})))
    if len(rules) > 1:
        return f"{roles}, [depending on the request](access.md)"
    return roles + {NodeAccess.YES: "; a node", NodeAccess.ITSELF: "; a node about itself"}.get(rules[0].node, "")


def _read_manager_access_levels() -> dict[str, dict[str, AccessLevel]]:
    """Return the access levels of each manager service by handler name. The empty name has the service's default.

    The service names are in lower case. The manager builds its method table from running services, so this function
    reads the source of that table.
    """
    levels = {}
    sources = ((ROOT / "hasys/manager" / name).read_text("utf-8") for name in ("server.py", "protection/active.py"))
    for call in (node for source in sources for node in ast.walk(ast.parse(source))):
        if isinstance(call, ast.Call) and ast.unparse(call.func) == "service_methods":
            service = ast.unparse(call.args[0]).partition("(")[0].rpartition(".")[2].strip("_").lower()
            values = {"": call.args[1], **{keyword.arg or "": keyword.value for keyword in call.keywords}}
            levels[service] = {name: AccessLevel[ast.unparse(v).rpartition(".")[2]] for name, v in values.items()}
    return levels


def _level(levels: dict[str, AccessLevel], rpc: str) -> str:
    return levels.get(re.sub(r"\B([A-Z])", r"_\1", rpc).lower(), levels[""]).value


def _collect_types(descriptor: Any, types: dict[str, _Type]) -> None:
    """Add a type of hasys, and all types that its fields use, to ``types``."""
    if descriptor is None or descriptor.full_name in types or not descriptor.full_name.startswith("hasys."):
        return
    if not _is_map_entry(descriptor):
        types[descriptor.full_name] = descriptor
    for field in getattr(descriptor, "fields", ()):
        _collect_types(field.message_type or field.enum_type, types)


def _is_map_entry(descriptor: Any) -> bool:
    return isinstance(descriptor, Descriptor) and descriptor.GetOptions().map_entry


def _render_type(descriptor: _Type, comments: dict[str, str]) -> Iterator[str]:
    name = descriptor.full_name
    yield from _heading(name, comments)
    if isinstance(descriptor, EnumDescriptor):
        values = [(f"`{v.name}`", str(v.number), comments.get(f"{name}.{v.name}", "")) for v in descriptor.values]
        yield from table(("Value", "Number", "Description"), values)
    else:
        rows = [(f"`{f.name}`", _describe_field_type(f), comments.get(f.full_name, "")) for f in descriptor.fields]
        yield from table(("Field", "Type", "Description"), rows) or ("This message has no fields.", "")


def _describe_field_type(field: Any) -> str:
    if _is_map_entry(field.message_type):
        return "map from {} to {}".format(*map(_describe_field_type, field.message_type.fields))
    named_type, oneof = field.message_type or field.enum_type, field.containing_oneof
    text = _link(named_type) if named_type else FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower()
    if oneof is not None:
        return f"optional {text}" if oneof.name.startswith("_") else f"{text} (oneof `{oneof.name}`)"
    return f"repeated {text}" if field.is_repeated else text


def _link(descriptor: Any) -> str:
    if not descriptor.full_name.startswith("hasys."):
        return f"`{descriptor.full_name}`"
    return f"[{descriptor.name}](#{descriptor.full_name.replace('.', '').lower()})"


def _heading(name: str, comments: dict[str, str]) -> list[str]:
    return [f"### {name}", "", *([comments[name], ""] if comments.get(name) else [])]


def _read_comments() -> dict[str, str]:
    """Return the comment of each declaration as Markdown, by full name. The generated modules contain no comments."""
    with tempfile.TemporaryDirectory() as directory:
        output = Path(directory) / "descriptors"
        options = ["-Iproto", "--include_imports", "--include_source_info", f"--descriptor_set_out={output}"]
        sources = [f"proto/{module.DESCRIPTOR.name}" for module in (api_pb2, manager_pb2)]
        subprocess.run([sys.executable, "-m", "grpc_tools.protoc", *options, *sources], cwd=ROOT, check=True)
        files = FileDescriptorSet.FromString(output.read_bytes()).file
    comments = {}
    for file in files:
        locations = {tuple(location.path): location for location in file.source_code_info.location}
        for path, name in _declarations(file, (), file.package):
            if location := locations.get(path):
                text = f"{location.leading_comments} {location.trailing_comments}"
                comments[name] = to_markdown(re.sub(r"^ *---.*", "", text, flags=re.M))
    return comments


def _declarations(parent: Any, path: tuple[int, ...], prefix: str) -> Iterator[tuple[tuple[int, ...], str]]:
    """Yield the source path and the full name of each declaration in a descriptor message."""
    for field, children in parent.ListFields():
        for index, child in enumerate(children if field.name in _CHILDREN else ()):
            child_path, name = (*path, field.number, index), f"{prefix}.{child.name}"
            yield child_path, name
            yield from _declarations(child, child_path, name)
