"""Test changes to a file between the arrival of a request and the moment when it may run."""

from types import SimpleNamespace
from typing import Any

from hasys.directories.fs.shared_fuse_handler_state import RequestContext
from hasys.directories.fs.tree import FILE, Node
from hasys.directories.protocol.changes import Attributes, AttributesChanged
from tests.proofs import proves

ID = b"i" * 16


@proves("D4")
def test_change_to_a_file_removed_meanwhile_is_not_replicated() -> None:
    node, replicated, waiting = Node(5, FILE, None, b"f", None), [], []
    disk: Any = SimpleNamespace(tree=SimpleNamespace(nodes={}, ids={ID: node}))
    replicator: Any = SimpleNamespace(
        before_change=lambda touched, proceed: waiting.append(proceed),
        after_change=lambda changes, on_done: replicated.append(tuple(changes)),
    )
    change = AttributesChanged(ID, Attributes(mode=0o600))
    connection: Any = SimpleNamespace(reply=lambda unique, payload: None, replies_early=False)
    context = RequestContext(disk, replicator, connection, lambda reason: False)
    for _ in range(2):
        context.log_apply_and_replicate(1, replicator, (), lambda: ((change,), b""))
    waiting[0]()
    node.name = None
    waiting[1]()
    assert replicated == [(change,), ()]
