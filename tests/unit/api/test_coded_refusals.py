"""The code of a refusal reaches another process without the help of its text."""

import grpc
import pytest

from hasys.api.schema.errors import from_status, to_status
from hasys.api.schema.node_steps.replies import Answer, read_text
from hasys.model.errors import CodedRefusal, Refused, code_of
from hasys.model.message_codes import Code
from hasys.v1 import objects_pb2 as pb

ERRORS = [(CodedRefusal("no", Code.TARGET_NOT_REACHED), Code.TARGET_NOT_REACHED), (Refused("no"), "")]


@pytest.mark.parametrize(("error", "code"), ERRORS)
def test_code_is_part_of_the_grpc_status(error: Refused, code: str) -> None:
    status, text, trailing = to_status(error)
    received = from_status(grpc.aio.AioRpcError(status, grpc.aio.Metadata(), grpc.aio.Metadata(*trailing), text))
    assert isinstance(received, Refused)
    assert (str(received), code_of(received)) == ("no", code)


@pytest.mark.parametrize(("error", "code"), ERRORS)
def test_code_is_part_of_the_answer_of_a_step(error: Refused, code: str) -> None:
    with pytest.raises(Refused, match=r"^no$") as raised:
        read_text(pb.RunResult(reply=Answer.of_error(error).encode()))
    assert code_of(raised.value) == code
