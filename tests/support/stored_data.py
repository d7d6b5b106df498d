"""Build replicated resources with the status that their nodes would report."""

from hasys.v1 import objects_pb2 as pb


def reported_directory(group: str, **incarnations: str) -> pb.ReplicatedDirectory:
    """Return the directory /srv, of which each named node reports a replica with this incarnation."""
    reports = {node: {"directory": {"life": life}} for node, life in incarnations.items()}
    return pb.ReplicatedDirectory(
        metadata={"name": "files", "group": group}, spec={"path": "/srv"}, status={"copies": reports}
    )
