"""Tests for two-factor authentication, through the manager's HTTP API."""

import asyncio
import base64
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import sqlalchemy as sa
from click.testing import CliRunner

from hasys.manager.auth import totp
from hasys.manager.auth.login_throttle import FREE_ATTEMPTS, MAX_DELAY_SECONDS
from hasys.manager.commands.manager_install_and_link import link, reset_second_factor
from hasys.manager.data_directory import DataDirectory
from hasys.manager.database import Database
from hasys.manager.notifications.contacts import SecretCipher
from hasys.manager.server import Manager
from tests.proofs import proves
from tests.support.manager.http_api import PACKAGE, PASSWORD, Browser, app, manager
from tests.support.messages import english, has_message

__all__ = ["app", "manager"]
pytestmark = pytest.mark.anyio
NOW = 1_800_000_000.0


@dataclass
class Phone:
    """The authenticator app of ``lee``. ``now`` is also the manager's time."""

    key: str = ""
    recovery_codes: tuple[str, ...] = ()
    now: float = NOW

    def code(self, skew: float = 0.0) -> str:
        return totp.generate_code(self.key, totp.time_step(self.now + skew))


async def call(browser: Browser, method: str, **request: object) -> dict[str, Any]:
    return (await browser.call(f"{PACKAGE}.{method}", **request))[1]


async def log_in(app: Any, code: str = "") -> dict[str, Any]:
    return await call(Browser(app), "Door/Login", name="lee", password=PASSWORD, code=code)


async def logged_in(app: Any, name: str) -> Browser:
    browser = Browser(app)
    await browser.login(name)
    return browser


@pytest.fixture
async def lee(app: Any) -> Browser:
    return await logged_in(app, "lee")


@pytest.fixture
async def phone(manager: Manager, lee: Browser) -> Phone:
    """Set up a second factor for ``lee``, and let a minute pass."""
    result = Phone()
    manager.second_factors._clock = manager.second_factors._throttle._clock = lambda: result.now
    result.key = (await call(lee, "SecondFactor/Begin"))["key"]
    result.recovery_codes = tuple((await call(lee, "SecondFactor/Enable", code=result.code()))["recoveryCodes"])
    result.now += 60
    return result


@pytest.fixture(autouse=True)
def predictable_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    """With random keys, a wrong code would occasionally be valid."""
    keys = (base64.b32encode(bytes([number]) * 20).decode() for number in range(1, 10))
    monkeypatch.setattr(totp, "create_key", lambda: next(keys))


def test_codes_match_the_test_vectors_of_rfc_6238() -> None:
    key = base64.b32encode(b"12345678901234567890").decode()
    codes = [totp.generate_code(key, totp.time_step(now)) for now in (59, 1111111109, 1234567890, 20000000000)]
    assert codes == ["287082", "081804", "005924", "353130"]


def test_app_label_names_the_user_and_the_host() -> None:
    uri = totp.provisioning_uri("KEY", "김:a&b", "ha.example")
    assert uri == "otpauth://totp/hasys:%EA%B9%80%20a%26b%20%28ha.example%29?secret=KEY&issuer=hasys"


@proves("F1")
async def test_login_needs_the_password_and_a_code_that_was_not_used_before(app: Any, phone: Phone) -> None:
    assert (await log_in(app))["code"] == "second-factor"
    refused = await call(Browser(app), "Door/Login", name="lee", password="wrong words", code=phone.code())
    assert refused["message"] == english("login.bad_credentials")
    attempts = await asyncio.gather(log_in(app, phone.code()), log_in(app, phone.code()))
    assert {attempt.get("name") or attempt["message"] for attempt in attempts} == {
        "lee", english("second_factor.code_used"),
    }  # fmt: skip
    assert (await log_in(app, phone.code(-30)))["message"] == english("second_factor.code_used")
    assert has_message((await log_in(app, phone.code(60)))["message"], "second_factor.code_invalid")
    assert (await log_in(app, f"{phone.code(30)[:3]} {phone.code(30)[3:]}"))["name"] == "lee"


async def test_correct_password_does_not_reset_the_throttle_of_codes(app: Any, phone: Phone) -> None:
    for _ in range(FREE_ATTEMPTS):
        await log_in(app, "000000")
    assert has_message((await log_in(app, phone.code()))["message"], "login.throttled")
    phone.now += MAX_DELAY_SECONDS
    assert (await log_in(app, phone.code()))["name"] == "lee"


async def test_recovery_code_works_once_and_until_it_is_replaced(app: Any, lee: Browser, phone: Phone) -> None:
    first, second, *_ = phone.recovery_codes
    assert (await log_in(app, first.upper()))["name"] == "lee"
    assert (await log_in(app, first))["message"] == english("second_factor.recovery_code_invalid")
    assert (await call(lee, "SecondFactor/Get"))["recoveryCodes"] == 9
    new_codes = (await call(lee, "SecondFactor/ReplaceRecoveryCodes"))["recoveryCodes"]
    assert "name" not in await log_in(app, second)
    assert (await log_in(app, new_codes[0]))["name"] == "lee"


async def test_database_reveals_no_secret_and_recovery_codes_survive_a_lost_key(
    app: Any, manager: Manager, database: Database, phone: Phone, tmp_path: Path
) -> None:
    stored = await database.transact(lambda c: str(c.execute(sa.text("SELECT * FROM second_factors")).all()))
    assert phone.key not in stored
    assert phone.recovery_codes[0].replace("-", "") not in stored
    manager.second_factors._cipher = SecretCipher(tmp_path / "other key")
    assert (await log_in(app, phone.code()))["message"] == english("second_factor.key_unreadable")
    assert (await log_in(app, phone.recovery_codes[0]))["name"] == "lee"


async def test_unfinished_setup_changes_nothing_and_reports_clock_skew(app: Any, lee: Browser, phone: Phone) -> None:
    new = Phone((await call(lee, "SecondFactor/Begin"))["key"], now=phone.now)
    refused = await call(lee, "SecondFactor/Enable", code=new.code(-240))
    assert has_message(refused["message"], "second_factor.clock_skew", seconds=240)
    other = Browser(app)
    assert (await call(other, "Door/Login", name="lee", password=PASSWORD, code=phone.code()))["name"] == "lee"
    assert (await call(other, "SecondFactor/Enable", code=new.code()))["code"] == "conflict"
    assert "recoveryCodes" in await call(lee, "SecondFactor/Enable", code=new.code())
    assert (await call(other, "SecondFactor/Get"))["code"] == "unauthenticated"
    assert "name" not in await log_in(app, phone.code(30))
    assert "name" not in await log_in(app, new.code())  # The setup has used this code.


async def test_code_confirms_the_identity_in_place_of_the_password(
    manager: Manager, lee: Browser, phone: Phone
) -> None:
    manager.sessions.confirm(manager.sessions.list_for_user("lee")[0], 0)
    assert (await call(lee, "SecondFactor/Disable"))["code"] == "reauthenticate"
    assert (await call(lee, "Own/Confirm", code="000000"))["code"] == "denied"
    assert await call(lee, "Own/Confirm", code=phone.code()) == {}
    assert await call(lee, "SecondFactor/Disable") == {"policy": "optional"}


async def test_reset_link_changes_nothing_without_a_code(app: Any, manager: Manager, phone: Phone) -> None:
    request = {"token": await manager.accounts.invite("lee"), "password": "other words here"}
    assert (await call(Browser(app), "Door/Enter", **request))["code"] == "second-factor"
    assert (await call(Browser(app), "Door/Enter", **request, code="000000"))["code"] == "denied"
    assert (await log_in(app, phone.code()))["name"] == "lee"
    assert (await call(Browser(app), "Door/Enter", **request, code=phone.code(30)))["secondFactor"]


async def test_administrator_resets_a_second_factor(app: Any, lee: Browser, phone: Phone) -> None:
    kim = await logged_in(app, "kim")
    assert await call(kim, "SecondFactor/Reset", name="lee") == {}
    assert (await call(lee, "SecondFactor/Get"))["code"] == "unauthenticated"
    assert (await log_in(app))["name"] == "lee"
    assert (await call(kim, "People/Log"))["deeds"][1]["what"] == english("audit.second_factor_reset", user="lee")


async def test_new_user_with_the_name_of_a_deleted_one_has_no_second_factor(app: Any, phone: Phone) -> None:
    kim = await logged_in(app, "kim")
    await call(kim, "People/Delete", name="lee")
    assert not any(user.get("secondFactor") for user in (await call(kim, "People/Put", name="lee"))["people"])


async def test_command_resets_a_second_factor_while_the_manager_runs(app: Any, phone: Phone, tmp_path: Path) -> None:
    DataDirectory(tmp_path).url_file.write_text("https://hasys:7443\n")
    arguments = ["lee", "--data", str(tmp_path)]
    printed = await asyncio.to_thread(CliRunner().invoke, link, arguments)
    assert english("cli_manager.link_needs_code", user="lee") in printed.output
    for expected in ("cli_manager.second_factor_reset", "cli_manager.no_second_factor"):
        printed = await asyncio.to_thread(CliRunner().invoke, reset_second_factor, arguments)
        assert english(expected, user="lee") in printed.output
    assert (await log_in(app))["name"] == "lee"


async def test_policy_leaves_an_administrator_nothing_but_the_setup(app: Any, manager: Manager, lee: Browser) -> None:
    manager.second_factors._clock = lambda: NOW
    kim = await logged_in(app, "kim")
    await call(kim, "SecondFactor/SetPolicy", policy="administrators")
    assert (await call(kim, "Door/Look"))["mustSetUpSecondFactor"]
    for path in (f"{PACKAGE}.SecondFactor/SetPolicy", f"{PACKAGE}.Clusters/List", "clusters/c/hasys.v1.Status/Get"):
        assert (await kim.call(path))[1]["message"] == english("second_factor.setup_required")
    assert await call(lee, "Clusters/List") == {}
    await call(kim, "SecondFactor/Enable", code=Phone((await call(kim, "SecondFactor/Begin"))["key"]).code())
    assert (await call(kim, "SecondFactor/Disable"))["message"] == english("second_factor.cannot_disable")
    await call(kim, "SecondFactor/SetPolicy", policy="all")
    assert (await call(lee, "Clusters/List"))["message"] == english("second_factor.setup_required")
