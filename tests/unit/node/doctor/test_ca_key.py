"""Tests for the finding of ``hasys doctor`` about the servers that have the CA key."""

from hasys.config import Member
from hasys.node.certificates.ca_distribution import CaSurvey
from hasys.node.doctor.ca_key import evaluate_survey
from hasys.node.doctor.host_checks import GOOD, WARN
from tests.support.messages import has_message

N2 = Member("n2", "Voter", ("192.0.2.12",), 7411, 7412, 7413)


def test_two_holders_or_a_single_server_are_fine() -> None:
    assert evaluate_survey("n1", CaSurvey([N2], ["n3"], {}), has_local_key=True).state == GOOD
    assert evaluate_survey("n1", CaSurvey([], [], {}), has_local_key=True).state == GOOD


def test_single_holder_is_a_warning_that_names_the_server_to_copy_to() -> None:
    here = evaluate_survey("n1", CaSurvey([], ["n2"], {}), has_local_key=True)
    there = evaluate_survey("n1", CaSurvey([N2], [], {}), has_local_key=False)
    assert here.state == there.state == WARN
    assert has_message(here.fix, "doctor.ca_key_fetch", holder="n1", node="n2")
    assert has_message(there.fix, "doctor.ca_key_fetch", holder="n2", node="n1")


def test_unreachable_server_is_not_counted_as_a_holder() -> None:
    finding = evaluate_survey("n1", CaSurvey([], [], {"n2": "no route"}), has_local_key=False)
    assert finding.state == WARN
    assert has_message(finding.detail, "doctor.ca_key_unknown", names="n2")
