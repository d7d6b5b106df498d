"""The public surface of hasys, as a flat mapping from each public name to its properties."""

from __future__ import annotations

import ast
import importlib
import inspect
import pkgutil
import textwrap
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

from hasys.cli.main import app
from hasys.model.events import CATALOGUE
from hasys.telemetry.metrics import TABLE

Properties = dict[str, Any]
Surface = dict[str, Properties]
Entries = Iterator[tuple[str, Properties]]

PROTO_PACKAGES = ("hasys.v1", "hasys.manager.v1")
PUBLIC_PACKAGES = ("hasys.lab",)
PUBLIC_MODULES = ("hasys.api.client", "hasys.api.client.context", "hasys.api.schema.errors", "hasys.model.errors")
PUBLIC_NAMES = ("hasys.api.schema.kinds.Ref", "hasys.cli.main.main", "hasys.cli.witness.main")


def current() -> Surface:
    """Return the surface of this source tree."""
    return dict([*_command("hasys", app), *_protos(), *_python(), *_events(), *_metrics()])


# ---------------------------------------------------------------- command line
def _command(path: str, command: click.Command) -> Entries:
    options = [one for one in command.params if isinstance(one, click.Option)]
    arguments = [one for one in command.params if isinstance(one, click.Argument)]
    required = [max(one.opts, key=len) for one in options if one.required]
    required += [f"#{position}" for position, one in enumerate(arguments, 1) if one.required]
    yield f"command {path}", {"required": sorted(required)}
    for option in options:
        takes_value = not (option.is_flag or option.count)
        for flag in (*option.opts, *option.secondary_opts):
            yield f"option {path} {flag}", {"values": option.nargs if takes_value else 0, **_accepted(option)}
    for position, argument in enumerate(arguments, 1):
        yield f"argument {path} #{position}", _accepted(argument)
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            child = command.get_command(context, name)
            assert child is not None
            yield from _command(f"{path} {name}", child)


def _accepted(parameter: click.Parameter) -> Properties:
    found: Properties = {}
    if parameter.multiple or parameter.nargs == -1:
        found["repeatable"] = True
    if isinstance(parameter.type, click.Choice):
        found["choices"] = sorted(map(str, parameter.type.choices))
    return found


# ---------------------------------------------------------------- protobuf
def _protos() -> Entries:
    for package in PROTO_PACKAGES:
        for module in _modules_of(package):
            yield f"python {module.__name__}", {"kind": "module"}
            if module.__name__.endswith("_pb2"):
                file = FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)
                yield from _proto_file(file)
                for declaration in (*file.message_type, *file.enum_type):
                    yield f"python {module.__name__}.{declaration.name}", {"kind": "value"}


def _proto_file(file: FileDescriptorProto) -> Entries:
    for message in file.message_type:
        yield from _message(file.package, message)
    for enum in file.enum_type:
        yield from _enum(file.package, enum)
    for service in file.service:
        for rpc in service.method:
            request = "stream " * rpc.client_streaming + rpc.input_type
            response = "stream " * rpc.server_streaming + rpc.output_type
            yield f"rpc {file.package}.{service.name}/{rpc.name}", {"request": request, "response": response}


def _message(scope: str, message: DescriptorProto) -> Entries:
    name = f"{scope}.{message.name}"
    yield f"message {name}", {}
    for field in message.field:
        repeated = field.label == FieldDescriptorProto.LABEL_REPEATED
        kind = field.type_name or FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower()
        found: Properties = {"number": field.number, "type": "repeated " * repeated + kind, "json": field.json_name}
        if field.HasField("oneof_index"):
            found["oneof"] = message.oneof_decl[field.oneof_index].name
        yield f"field {name}.{field.name}", found
    for nested in message.nested_type:
        yield from _message(name, nested)
    for enum in message.enum_type:
        yield from _enum(name, enum)


def _enum(scope: str, enum: EnumDescriptorProto) -> Entries:
    for value in enum.value:
        yield f"enum {scope}.{enum.name}.{value.name}", {"number": value.number}


# ---------------------------------------------------------------- Python
def _python() -> Entries:
    modules = map(importlib.import_module, PUBLIC_MODULES)
    for module in (*modules, *(module for package in PUBLIC_PACKAGES for module in _modules_of(package))):
        yield f"python {module.__name__}", {"kind": "module"}
        for name in _exported(module):
            yield from _object(f"{module.__name__}.{name}", getattr(module, name))
    for path in PUBLIC_NAMES:
        parent, _, name = path.rpartition(".")
        yield from _object(path, getattr(importlib.import_module(parent), name))


def _modules_of(package: str) -> list[ModuleType]:
    found = pkgutil.iter_modules(importlib.import_module(package).__path__, f"{package}.")
    return [importlib.import_module(module.name) for module in found]


def _exported(module: ModuleType) -> list[str]:
    """Return ``__all__``, or else the names without a leading underscore that the module defines itself."""
    if hasattr(module, "__all__"):
        return list(module.__all__)
    names = []
    for node in ast.parse(inspect.getsource(module)).body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            names.append(node.name)
        elif isinstance(node, ast.Assign | ast.AnnAssign):
            targets = node.targets if isinstance(node, ast.Assign) else [node.target]
            names += [one.id for target in targets for one in ast.walk(target) if isinstance(one, ast.Name)]
    return [name for name in names if not name.startswith("_") and type(getattr(module, name)).__name__ != "TypeVar"]


def _object(path: str, value: object) -> Entries:
    if inspect.isclass(value) and value.__module__.startswith("hasys."):
        yield from _class(path, value)
    elif inspect.isfunction(value):
        kind = "coroutine" if inspect.iscoroutinefunction(value) else "function"
        yield f"python {path}", {"kind": kind, "parameters": parameters(value)}
    else:
        yield f"python {path}", {"kind": "value"}


def _class(path: str, cls: type) -> Entries:
    own = [base for base in cls.__mro__ if base.__module__.startswith("hasys.")]
    found: Properties = {"kind": "class"}
    if inspect.isfunction(cls.__init__) and any("__init__" in vars(base) for base in own):
        found["parameters"] = parameters(cls.__init__)
    if issubclass(cls, BaseException):  # callers catch an error by its base classes
        found["bases"] = sorted(base.__name__ for base in cls.__mro__[1:-1])
    yield f"python {path}", found
    for name in sorted({name for base in own for name in (*vars(base), *_attributes(base))}):
        if not name.startswith("_") or name in ("__enter__", "__aenter__", "__iter__", "__aiter__", "__call__"):
            member = inspect.getattr_static(cls, name, None)
            yield from _object(f"{path}.{name}", getattr(member, "__func__", member))


@cache
def _attributes(cls: type) -> list[str]:
    """Return the annotated attributes of a class and those that its methods assign to ``self``."""
    nodes = ast.walk(ast.parse(textwrap.dedent(inspect.getsource(cls))))
    assigned = [node for node in nodes if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)]
    on_self = [node.attr for node in assigned if ast.unparse(node.value) == "self"]
    return [*vars(cls).get("__annotations__", ()), *on_self]


def parameters(function: Any) -> list[str]:
    """Return the parameters as in a definition, without types and default values: ``["a", "b=", "*", "c="]``."""
    found: list[str] = []
    for one in inspect.signature(function).parameters.values():
        if one.kind is one.KEYWORD_ONLY and not any(word.startswith("*") for word in found):
            found.append("*")
        stars = {one.VAR_POSITIONAL: "*", one.VAR_KEYWORD: "**"}.get(one.kind, "")
        found.append(stars + one.name + "=" * (one.default is not one.empty))
    return found


# ---------------------------------------------------------------- events and metrics
def _events() -> Entries:
    return ((f"event {name}", {}) for name in CATALOGUE)


def _metrics() -> Entries:
    return ((f"metric {one.name}", {"kind": str(one.kind), "labels": sorted(one.labels)}) for one in TABLE)
