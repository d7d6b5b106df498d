"""Build the objects through which a cluster accepts a web manager."""

from hashlib import sha256

from hasys.api.schema.kinds import wrap
from hasys.api.schema.user_roles import Role, manager_administrators_group
from hasys.v1 import objects_pb2 as pb

_MAX_PREFIX_CHARS = 48
"""The longest manager name that leaves room for ``-administrators`` in a DNS label."""
NOTIFIER_PREFIX = "notifier-"


def notifier_name(node: str) -> str:
    """Return the name of the Manager through which the fallback notifier of a node reads the cluster."""
    return f"{NOTIFIER_PREFIX}{node}"[:63].rstrip("-")


def manager_object(name: str, ceiling: Role, certificate: str) -> pb.Object:
    """Return the Manager that accepts the certificate with this fingerprint."""
    spec = pb.ManagerSpec(ceiling=pb.Access.Role.Value(str(ceiling)), certificate=certificate)
    return wrap(pb.Manager(metadata=pb.Metadata(name=name), spec=spec))


def administrators_access(manager: str) -> pb.Object:
    """Return the Access that gives a manager's administrators every role up to its ceiling."""
    prefix = manager if len(manager) <= _MAX_PREFIX_CHARS else sha256(manager.encode()).hexdigest()[:12]
    spec = pb.AccessSpec(directory_group=manager_administrators_group(manager), role=pb.Access.Administrator)
    return wrap(pb.Access(metadata=pb.Metadata(name=f"{prefix}-administrators"), spec=spec))
