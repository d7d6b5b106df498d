"""Tests for the rules that a new password must meet."""

import pytest

from hasys.manager.auth.password_policy import check_password
from hasys.model.errors import Refused
from tests.proofs import proves
from tests.support.messages import pattern

REFUSED = {
    "too_short": ("seven77", ""),
    "too_long": ("horse battery " * 80,),
    "digits": ("12345678", "19850317", "１２３４５６７８"),
    "common": ("password", "Password123!", "P@ssw0rd", "iloveyou", "hasys2026!", "admin1234", "비밀번호1234"),
    "pattern": ("abababab", "mnopqrstu", "zxcv!@#$7890", "xk2!xk2!xk2!"),
    "like_name": ("minsu.kim", "Minsu.Kim2026!", "minsu.kim@example.com", "mik.usnim1", "minsu.kim12345678"),
}  # fmt: skip


@proves("F1")
@pytest.mark.parametrize("reason", REFUSED)
def test_guessable_password_is_refused_with_its_reason(reason: str) -> None:
    for password in REFUSED[reason]:
        with pytest.raises(Refused, match=pattern(f"account.password_{reason}")):
            check_password(password, "minsu.kim@example.com")


def test_passphrases_and_generated_passwords_are_accepted() -> None:
    for password in ("horse battery", "파란 우산 세 개", "x7#Lq9vT", "kim rides a green tram", "dragon-83920174"):
        check_password(password, "kim")
