"""Tests that a name with a trailing newline is not a DNS label."""

import pytest

from hasys.model.errors import HasysError
from hasys.node.creation.init_validation import check_dns_label


def test_name_with_a_trailing_newline_is_refused() -> None:
    assert check_dns_label("--name", "n1") == "n1"
    with pytest.raises(HasysError):
        check_dns_label("--name", "n1\n")
