"""Test the reading and writing of single fields as text."""

import pytest

from hasys.api.schema.field_paths import copy_field, default_of, list_changes, read_fields, write_field
from hasys.api.schema.kinds import copy_object
from hasys.api.schema.manifest import load
from hasys.v1 import objects_pb2 as pb
from tests import ROOT


@pytest.mark.parametrize("name", ["steps", "monitors"])
def test_every_shown_value_can_be_written_and_copied_back(name: str) -> None:
    for obj in load([(name, (ROOT / f"examples/{name}.yaml").read_text())]).objects:
        written, copied = copy_object(obj), copy_object(obj)
        for key, value in read_fields(obj).items():
            if not key.startswith("module."):
                write_field(written, key, value)
                copy_field(obj, copied, key)
        assert list_changes(obj, written) == list_changes(obj, copied) == []


def test_nodes_are_given_in_order_of_preference_and_selected_by_name() -> None:
    obj = pb.Object(group={"spec": {"nodes": [{"name": "n1", "priority": 7}, {"name": "n2", "priority": 3}]}})
    write_field(obj, "nodes.n2.takeover", "manual")
    write_field(obj, "nodes", "n2,n1")
    values = read_fields(obj)
    assert (values["nodes"], values["nodes.n2.takeover"], default_of(obj, "failover.mode")) == (
        "n2,n1",
        "Manual",
        "Auto",
    )


def test_text_needs_no_quotes() -> None:
    obj = pb.Object(application={})
    write_field(obj, "run.env.PORT", "8080")
    write_field(obj, "run.command", "serve --title 'a, b' 80")
    assert obj.application.spec.run == pb.Run(command=["serve", "--title", "a, b", "80"], env={"PORT": "8080"})
