"""Test the headline of ``hasys status`` for a member that is running, but refuses a certificate."""

import pytest

from hasys.api.schema.protobuf_time_conversion import format_time
from hasys.cli.output.status_headline import list_headlines
from hasys.v1 import api_pb2 as api
from tests.support.messages import has_message


@pytest.mark.parametrize(("quorum", "state", "phase"), [(False, "NotReady", "Blocked"), (True, "Lost", "Running")])
def test_member_is_not_called_down_and_recover_is_not_advised(quorum: bool, state: str, phase: str) -> None:
    status = api.StatusResponse(cluster={"quorum": quorum}, groups=[{"name": "web", "phase": phase}])
    status.nodes.add(name="w", state=state, message="w refuses", message_code="CertificateRefused")
    headlines = " ".join(list_headlines(status, format_time))
    assert "w refuses" in headlines
    assert not has_message(headlines, "headline.lost")
    assert "hasys recover" not in headlines
