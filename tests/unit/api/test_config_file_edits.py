"""Tests for the edits and the binary content that the store accepts for a ConfigFile."""

from types import SimpleNamespace
from typing import Any

import pytest

from hasys.api.schema.kinds.config_file import KIND
from hasys.api.server.config_file_edits import with_edited_content
from hasys.model.errors import Refused
from hasys.v1 import api_pb2
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import pattern


@pytest.mark.parametrize(
    ("content", "is_valid"), [("AAEC\nAw==\n", True), ("", True), ("AAE", False), ("키", False), ("\n", False)]
)
def test_binary_content_must_be_base64(content: str, is_valid: bool) -> None:
    file = pb.ConfigFile(spec=pb.ConfigFileSpec(content=content, encoding=pb.ConfigFileSpec.Base64))
    assert [field for field, _ in KIND.check_spec(file)] == ([] if is_valid else ["spec.content"])


def test_binary_edit_is_stored() -> None:
    objects = {"ConfigFile": pb.Object(config_file=pb.ConfigFile()), "Group": pb.Object(group=pb.Group())}
    machine: Any = SimpleNamespace(get=lambda ref: objects[ref.kind])
    request = api_pb2.SaveFileRequest(content="AA==", encoding=pb.ConfigFileSpec.Base64)
    assert with_edited_content(request, machine).config_file.spec.content == "AA=="


def test_edit_is_accepted_from_the_previous_holder_only_while_it_may_stop_gracefully() -> None:
    objects = {"ConfigFile": pb.Object(config_file=pb.ConfigFile()), "Group": pb.Object(group=pb.Group())}
    machine: Any = SimpleNamespace(get=lambda ref: objects[ref.kind])
    assignment = objects["Group"].group.status.assignment
    assignment.CopyFrom(pb.Assignment(node="n2", epoch=5, previous_node="n1", previous_epoch=4))

    def save(node: str, epoch: int) -> str:
        request = api_pb2.SaveFileRequest(node=node, epoch=epoch, content=node)
        return with_edited_content(request, machine).config_file.spec.content

    assert (save("n1", 4), save("n2", 5)) == ("n1", "n2")
    with pytest.raises(Refused, match=pattern("api.file_from_unassigned_node")):
        save("n1", 3)
    assignment.revoked = True
    with pytest.raises(Refused, match=pattern("api.file_from_unassigned_node")):
        save("n1", 4)
