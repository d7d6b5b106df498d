"""A refusal fits into the 8 KiB of trailers that a gRPC client with default settings accepts."""

from string import punctuation
from urllib.parse import quote

import pytest

from hasys.api.schema.errors import Fault, Invalid, UnknownKind, to_status
from hasys.api.schema.kinds import Ref
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused

HEADER_OVERHEAD_BYTES = 32
"""The size that HTTP/2 adds to each header when it applies the limit."""


def _wire_size(error: HasysError) -> int:
    _, text, trailing = to_status(error)
    sizes = {":status": 3, "content-type": 16, "grpc-status": 2}
    sizes["grpc-message"] = len(quote(text, safe=punctuation.replace("%", "") + " "))
    sizes |= {key: len(value) * 4 // 3 + 1 if isinstance(value, bytes) else len(value) for key, value in trailing}
    return sum(len(key) + size + HEADER_OVERHEAD_BYTES for key, size in sizes.items())


@pytest.mark.parametrize("character", ["x", "%", "한", "😀"])
@pytest.mark.parametrize("count", [1, 10, 500])
def test_refusal_fits_after_percent_encoding(character: str, count: int) -> None:
    message = msg("test.bad_value", "{value} is not valid", value=character * 80)
    invalid = Invalid([Fault(Ref("Group", "", "web"), "spec.nodes", message)] * count)
    long_line = character * 80 * count
    for error in (invalid, Refused(long_line), UnknownKind(character * 40, long_line)):
        assert _wire_size(error) < 8192


def test_truncated_refusal_keeps_whole_lines_and_counts_the_others() -> None:
    *kept, last = to_status(Refused("\n".join(["한글" * 40] * 100)))[1].split("\n")
    assert set(kept) == {"한글" * 40}
    assert str(100 - len(kept)) in last
