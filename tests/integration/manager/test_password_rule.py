"""Tests of the configurable rule for new passwords."""

from typing import Any

import pytest

from hasys.manager.server import Manager
from tests.proofs import proves
from tests.support.manager.http_api import PACKAGE, PASSWORD, Browser, app, manager
from tests.support.messages import has_message

__all__ = ["app", "manager"]
pytestmark = [pytest.mark.anyio, proves("F1")]
RULE = {"minLength": 10, "required": ["letter", "digit", "symbol"]}


async def test_rule_applies_to_every_new_password_and_locks_nobody_out(manager: Manager, app: Any) -> None:
    kim, lee = Browser(app), Browser(app)
    await kim.login("kim")
    assert (await kim.call(f"{PACKAGE}.People/SetPasswordRule", **RULE))[0] == 200
    for invalid in ({"minLength": 7}, {"minLength": 65}, {"required": ["emoji"]}):
        assert (await kim.call(f"{PACKAGE}.People/SetPasswordRule", **(RULE | invalid)))[0] == 422
    assert (await lee.call(f"{PACKAGE}.Door/Look"))[1]["passwordRule"] == RULE
    await lee.login("lee")
    token = await manager.accounts.invite("lee")
    for password, code in (("vole7-oak", "too_short"), ("vole 7 oak tin", "lacks_class"), ("P@ssw0rd12!", "common")):
        for _, response in (
            await lee.call(f"{PACKAGE}.Own/ChangePassword", old=PASSWORD, new=password),
            await Browser(app).call(f"{PACKAGE}.Door/Enter", token=token, password=password),
        ):
            assert has_message(response["message"], f"account.password_{code}")
    assert (await lee.call(f"{PACKAGE}.Own/ChangePassword", old=PASSWORD, new="들쥐 7마리와 참나무~"))[0] == 200
