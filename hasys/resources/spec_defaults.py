"""Read fields of a spec, applying the defaults from the schema."""

from google.protobuf.message import Message

from hasys.model.addresses import strip_prefix_length
from hasys.model.coded_messages import msg
from hasys.v1 import objects_pb2, rules_pb2


def text(message: Message, field: str) -> str:
    """Return a string field, or its schema default if it is empty."""
    return str(getattr(message, field)) or default(message, field)


def default(message: Message, field: str) -> str:
    """Return the schema default of a field in manifest syntax, or "" if there is none."""
    options = message.DESCRIPTOR.fields_by_name[field].GetOptions()
    return str(options.Extensions[rules_pb2.rule].default_value)


def retries(restart: objects_pb2.Restart) -> int:
    """Return how many times a failed resource may be restarted on the same node.

    An absent field means the default, and an explicit 0 means none.
    """
    if restart.HasField("retries"):
        return restart.retries
    return int(default(restart, "retries"))


def no_interface_message(node: str) -> str:
    """Return the error message for a virtual IP that names no interface for ``node``."""
    return msg(
        "virtual_ip.no_interface_for_node", t"no interface is configured for {node}; add {node} to spec.interface"
    )


def address_of(spec: objects_pb2.VirtualIPSpec) -> str:
    """Return the address of a virtual IP in canonical form, without a prefix length."""
    return strip_prefix_length(spec.address)
