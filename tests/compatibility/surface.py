"""The public surface of hasys, as a flat mapping from each public name to its properties."""

import ast
import importlib
import inspect
import pkgutil
import textwrap
from annotationlib import Format, get_annotations
from collections.abc import Iterator
from functools import cache
from types import ModuleType
from typing import Any

import click
from google.protobuf.descriptor_pb2 import (
    DescriptorProto,
    EnumDescriptorProto,
    FieldDescriptorProto,
    FileDescriptorProto,
)

from hasys.cli.lazy_group import CommandWithForms
from hasys.cli.main import app
from hasys.model.event_catalog import CATALOG
from hasys.node.telemetry.metrics import ALL_METRICS

Properties = dict[str, Any]
Surface = dict[str, Properties]
Entries = Iterator[tuple[str, Properties]]

PROTO_PACKAGES = ("hasys.v1", "hasys.manager.v1")
PUBLIC_MODULES = ("hasys.api.client", "hasys.api.client.context", "hasys.api.schema.errors", "hasys.model.errors")
PUBLIC_NAMES = ("hasys.api.schema.kinds.Ref", "hasys.cli.main.main", "hasys.cli.witness.main")


def current_surface() -> Surface:
    """Return the surface of this source tree."""
    return dict(
        [*_command_entries("hasys", app), *_proto_entries(), *_python_entries(), *_event_entries(), *_metric_entries()]
    )


# ---------------------------------------------------------------- command line
def _command_entries(path: str, command: click.Command) -> Entries:
    options = [parameter for parameter in command.params if isinstance(parameter, click.Option)]
    arguments = [parameter for parameter in command.params if isinstance(parameter, click.Argument)]
    required = [max(parameter.opts, key=len) for parameter in options if parameter.required]
    required += [f"#{position}" for position, parameter in enumerate(arguments, 1) if parameter.required]
    yield f"command {path}", {"required": sorted(required)}
    for option in options:
        takes_value = not (option.is_flag or option.count)
        for flag in (*option.opts, *option.secondary_opts):
            yield f"option {path} {flag}", {"values": option.nargs if takes_value else 0, **_accepted_values(option)}
    for position, argument in enumerate(arguments, 1):
        yield f"argument {path} #{position}", _accepted_values(argument)
    if isinstance(command, CommandWithForms):
        for flag, form in command.forms.items():
            yield from _command_entries(f"{path} {flag}", form.load())
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            child = command.get_command(context, name)
            assert child is not None
            yield from _command_entries(f"{path} {name}", child)


def _accepted_values(parameter: click.Parameter) -> Properties:
    properties: Properties = {}
    if parameter.multiple or parameter.nargs == -1:
        properties["repeatable"] = True
    if isinstance(parameter.type, click.Choice):
        properties["choices"] = sorted(map(str, parameter.type.choices))
    return properties


# ---------------------------------------------------------------- protobuf
def _proto_entries() -> Entries:
    for package in PROTO_PACKAGES:
        for module in _modules_of(package):
            yield f"python {module.__name__}", {"kind": "module"}
            if module.__name__.endswith("_pb2"):
                file = FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)
                yield from _proto_file_entries(file)
                for declaration in (*file.message_type, *file.enum_type):
                    yield f"python {module.__name__}.{declaration.name}", {"kind": "value"}


def _proto_file_entries(file: FileDescriptorProto) -> Entries:
    for message in file.message_type:
        yield from _message_entries(file.package, message)
    for enum in file.enum_type:
        yield from _enum_entries(file.package, enum)
    for service in file.service:
        for rpc in service.method:
            request = "stream " * rpc.client_streaming + rpc.input_type
            response = "stream " * rpc.server_streaming + rpc.output_type
            yield f"rpc {file.package}.{service.name}/{rpc.name}", {"request": request, "response": response}


def _message_entries(scope: str, message: DescriptorProto) -> Entries:
    name = f"{scope}.{message.name}"
    yield f"message {name}", {}
    for field in message.field:
        repeated = field.label == FieldDescriptorProto.LABEL_REPEATED
        kind = field.type_name or FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower()
        properties: Properties = {
            "number": field.number,
            "type": "repeated " * repeated + kind,
            "json": field.json_name,
        }
        if field.HasField("oneof_index"):
            properties["oneof"] = message.oneof_decl[field.oneof_index].name
        yield f"field {name}.{field.name}", properties
    for nested in message.nested_type:
        yield from _message_entries(name, nested)
    for enum in message.enum_type:
        yield from _enum_entries(name, enum)


def _enum_entries(scope: str, enum: EnumDescriptorProto) -> Entries:
    for value in enum.value:
        yield f"enum {scope}.{enum.name}.{value.name}", {"number": value.number}


# ---------------------------------------------------------------- Python
def _python_entries() -> Entries:
    for module in map(importlib.import_module, PUBLIC_MODULES):
        yield f"python {module.__name__}", {"kind": "module"}
        for name in _exported_names(module):
            yield from _object_entries(f"{module.__name__}.{name}", getattr(module, name))
    for path in PUBLIC_NAMES:
        parent, _, name = path.rpartition(".")
        yield from _object_entries(path, getattr(importlib.import_module(parent), name))


def _modules_of(package: str) -> list[ModuleType]:
    modules = pkgutil.iter_modules(importlib.import_module(package).__path__, f"{package}.")
    return [importlib.import_module(module.name) for module in modules]


def _exported_names(module: ModuleType) -> list[str]:
    """Return ``__all__``, or else the names without a leading underscore that the module defines itself."""
    if hasattr(module, "__all__"):
        return list(module.__all__)
    names = []
    for node in ast.parse(inspect.getsource(module)).body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            names.append(node.name)
        elif isinstance(node, ast.Assign | ast.AnnAssign):
            targets = node.targets if isinstance(node, ast.Assign) else [node.target]
            names += [child.id for target in targets for child in ast.walk(target) if isinstance(child, ast.Name)]
    return [name for name in names if not name.startswith("_") and type(getattr(module, name)).__name__ != "TypeVar"]


def _object_entries(path: str, value: object) -> Entries:
    if inspect.isclass(value) and value.__module__.startswith("hasys."):
        yield from _class_entries(path, value)
    elif inspect.isfunction(value):
        kind = "coroutine" if inspect.iscoroutinefunction(value) else "function"
        yield f"python {path}", {"kind": kind, "parameters": parameters(value)}
    else:
        yield f"python {path}", {"kind": "value"}


def _class_entries(path: str, cls: type) -> Entries:
    project_bases = [base for base in cls.__mro__ if base.__module__.startswith("hasys.")]
    properties: Properties = {"kind": "class"}
    if inspect.isfunction(cls.__init__) and any("__init__" in vars(base) for base in project_bases):
        properties["parameters"] = parameters(cls.__init__)
    if issubclass(cls, BaseException):  # Callers catch an error by its base classes.
        properties["bases"] = sorted(base.__name__ for base in cls.__mro__[1:-1])
    yield f"python {path}", properties
    for name in sorted({name for base in project_bases for name in (*vars(base), *_attributes(base))}):
        if not name.startswith("_") or name in ("__enter__", "__aenter__", "__iter__", "__aiter__", "__call__"):
            member = inspect.getattr_static(cls, name, None)
            yield from _object_entries(f"{path}.{name}", getattr(member, "__func__", member))


@cache
def _attributes(cls: type) -> list[str]:
    """Return the annotated attributes of a class and those that its methods assign to ``self``."""
    nodes = ast.walk(ast.parse(textwrap.dedent(inspect.getsource(cls))))
    assigned = [node for node in nodes if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)]
    on_self = [node.attr for node in assigned if ast.unparse(node.value) == "self"]
    return [*get_annotations(cls, format=Format.STRING), *on_self]


def parameters(function: Any) -> list[str]:
    """Return the parameters as in a definition, without types and default values: ``["a", "b=", "*", "c="]``."""
    rendered: list[str] = []
    for parameter in inspect.signature(function, annotation_format=Format.STRING).parameters.values():
        if parameter.kind is parameter.KEYWORD_ONLY and not any(item.startswith("*") for item in rendered):
            rendered.append("*")
        stars = {parameter.VAR_POSITIONAL: "*", parameter.VAR_KEYWORD: "**"}.get(parameter.kind, "")
        rendered.append(stars + parameter.name + "=" * (parameter.default is not parameter.empty))
    return rendered


# ---------------------------------------------------------------- events and metrics
def _event_entries() -> Entries:
    return ((f"event {name}", {}) for name in CATALOG)


def _metric_entries() -> Entries:
    return (
        (f"metric {metric.name}", {"kind": str(metric.kind), "labels": sorted(metric.labels)}) for metric in ALL_METRICS
    )
