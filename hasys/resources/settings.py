"""Reads settings of a spec, with the defaults that the schema states."""

from __future__ import annotations

import ipaddress
from functools import lru_cache

from google.protobuf.message import Message

from hasys.api.schema import convert
from hasys.api.schema.convert import parse_duration
from hasys.v1 import objects_pb2, rules_pb2


def seconds(message: Message, field: str) -> float:
    """A duration in seconds; the schema's default when absent, 0 when there is none."""
    is_set = message.HasField(field)
    return convert.seconds(getattr(message, field) if is_set else parse_duration(default(message, field) or "0s"))


def text(message: Message, field: str) -> str:
    """A string; the schema's default when empty."""
    return str(getattr(message, field)) or default(message, field)


def default(message: Message, field: str) -> str:
    """The default that the schema states, in manifest spelling; empty when none."""
    options = message.DESCRIPTOR.fields_by_name[field].GetOptions()
    return str(options.Extensions[rules_pb2.rule].default_value)


def retries(restart: objects_pb2.Restart) -> int:
    """Restarts in place; absent means the default, a written 0 means none."""
    if restart.HasField("retries"):
        return restart.retries
    return int(default(restart, "retries"))


def no_interface_message(node: str) -> str:
    """For people: the virtual IP has no interface there."""
    return f"no interface is named for {node}: add {node} to spec.interface"


def address_of(spec: objects_pb2.VirtualIPSpec) -> str:
    """The address of a virtual IP in canonical spelling, without prefix length."""
    return _strip_prefix(spec.address)


@lru_cache(maxsize=4096)  # asked for each of hundreds, again and again
def _strip_prefix(address: str) -> str:
    return str(ipaddress.ip_interface(address).ip)
