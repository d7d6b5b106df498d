"""Test the terms under which an event is indexed."""

from hasys.manager.history.search_index_tokenizer import event_index_terms, field_term
from hasys.v1 import objects_pb2 as pb


def test_loss_of_a_node_is_not_indexed_under_its_reporter() -> None:
    terms = event_index_terms("c1", pb.Event(reason="NodeLost", node="n1", regarding=pb.Key(kind="Node", name="n2")))
    assert field_term("node", "n2") in terms
    assert field_term("node", "n1") not in terms
