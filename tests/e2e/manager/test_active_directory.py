"""Test logging in with Active Directory accounts against a real Samba domain controller."""

import json
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator

import pytest

from hasys.lab.shell import until
from tests.proofs import proves
from tests.support.lab.environment import lab_or_skip
from tests.support.messages import english

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(900)]
PASSWORD = "Horse-battery1"
STARTUP_TIMEOUT_SECONDS = 60.0
HOST = "dc1.plant.example"
Authenticate = Callable[..., list[object]]
AUTHENTICATE_SCRIPT = """
import asyncio, json, sys
from pathlib import Path
from hasys.manager.auth.sso import SingleSignOn

async def authenticate(name, password):
    try:
        identity = await SingleSignOn(Path(sys.argv[1])).authenticate(name, password)
    except Exception as error:
        return f"{error}"
    return identity and [identity.name, *identity.groups]

print(json.dumps([asyncio.run(authenticate(*credentials)) for credentials in json.loads(sys.argv[2])]))
"""


@pytest.fixture(scope="module")
def authenticate(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Authenticate]:
    """Start a domain controller, and yield a function that authenticates (name, password) pairs against it.

    For each pair, the function returns the manager's result: the user's name and groups, None if the credentials are
    wrong, or an error message.
    """
    samba, tool = shutil.which("samba"), shutil.which("samba-tool")
    if samba is None or tool is None:
        pytest.skip("needs Debian's samba with its modules, and samba-ad-provision: make deep")
    directory = tmp_path_factory.mktemp("domain")
    config_file = directory / "etc/smb.conf"

    def run_samba_tool(*args: str) -> None:
        subprocess.run([tool, *args], check=True, capture_output=True, timeout=600)

    run_samba_tool(
        "domain", "provision", f"--targetdir={directory}", "--realm=PLANT.EXAMPLE", "--domain=PLANT", "--host-name=dc1",
        "--host-ip=127.0.0.1", f"--adminpass={PASSWORD}", "--dns-backend=NONE",
        f"--option=xattr_tdb:file={directory}/x.tdb", "--option=vfs objects=dfs_samba4 acl_xattr xattr_tdb",
    )  # fmt: skip
    config_option = f"--configfile={config_file}"
    for name in ("kim", "lee", "park", "홍길동"):
        run_samba_tool("user", "create", name, PASSWORD, config_option)
    run_samba_tool("user", "create", "new", PASSWORD, "--must-change-at-next-login", config_option)
    run_samba_tool("user", "disable", "lee", config_option)
    run_samba_tool("user", "setexpiry", "park", "--days=0", config_option)
    for group, member in (("operators", "kim"), ("Plant 1", "operators")):
        run_samba_tool("group", "add", group, config_option)
        run_samba_tool("group", "addmembers", group, member, config_option)
    (directory / "hosts").write_text(f"127.0.0.1 localhost {HOST}\n")
    with lab_or_skip() as lab:
        client = lab.client
        client.run("mount", "--bind", str(directory / "hosts"), "/etc/hosts")
        services = "--option=server services=rpc, ldap, kdc"
        client.spawn(samba, "-i", "-s", str(config_file), services, f"--option=pid directory={directory}")
        until(
            lambda: ":636 " in client.run("ss", "-ltn"),
            STARTUP_TIMEOUT_SECONDS,
            "the domain controller to listen",
            every=0.2,
        )

        def authenticate_users(server: str, user: str, *credentials: tuple[str, str]) -> list[object]:
            file, ca_file = directory / "sign-on.yaml", directory / "private/tls/ca.pem"
            base = f"base: 'dc=plant,dc=example', authority: {ca_file}"
            file.write_text(f"ldap: {{server: '{server}://{HOST}', user: '{user}', {base}}}")
            output = client.run(
                sys.executable, "-W", "ignore", "-c", AUTHENTICATE_SCRIPT, str(file), json.dumps(credentials)
            )
            results: list[object] = json.loads(output)
            return results

        yield authenticate_users


@proves("F1")
@pytest.mark.parametrize("server", ["ldaps", "ldap"])
@pytest.mark.parametrize("user", ["{name}@plant.example", "PLANT\\{name}"])
def test_domain_users_log_in_with_direct_and_nested_groups(authenticate: Authenticate, server: str, user: str) -> None:
    credentials = (("kim", PASSWORD), ("KIM", PASSWORD), ("홍길동", PASSWORD), ("kim", "wrong"), ("nobody", PASSWORD))
    # Domain Users is the primary group, and is itself a member of Users.
    kim, hong = ["kim", "Domain Users", "Plant 1", "Users", "operators"], ["홍길동", "Domain Users", "Users"]
    assert authenticate(server, user, *credentials) == [kim, kim, hong, None, None]


def test_account_error_is_reported_only_when_password_is_correct(authenticate: Authenticate) -> None:
    results = authenticate(
        "ldaps", "{name}@plant.example", ("lee", PASSWORD), ("park", PASSWORD), ("new", PASSWORD), ("lee", "wrong")
    )
    assert [str(result).rpartition(": ")[2] for result in results] == [
        english("ldap.account_disabled"),
        english("ldap.account_expired"),
        english("ldap.password_change_required"),
        "None",
    ]
