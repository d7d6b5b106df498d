"""Tests for login with an LDAP user name and password, against a real OpenLDAP server on loopback."""

import re
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.api.schema.errors import Denied
from hasys.manager.auth.accounts import AccountStore
from hasys.manager.auth.sso import ExternalIdentity, SingleSignOn
from hasys.manager.data_directory import DataDirectory
from hasys.manager.database import Database
from hasys.model.errors import Unavailable
from tests.support.messages import pattern
from tests.support.ports import free_port

pytestmark = [pytest.mark.anyio, pytest.mark.filterwarnings("ignore:.*deprecated")]  # raised by ldap3
LDIF = """\
dn: dc=plant
objectClass: dcObject
objectClass: organization
o: plant

dn: uid=kim,dc=plant
objectClass: inetOrgPerson
uid: kim
cn: Kim
sn: Kim
userPassword: horse battery

dn: cn=operators,dc=plant
objectClass: groupOfNames
cn: operators
member: uid=kim,dc=plant

dn: cn=others,dc=plant
objectClass: groupOfNames
cn: others
member: uid=lee,dc=plant

dn: uid=choi,dc=plant
objectClass: account
objectClass: posixAccount
uid: choi
cn: Choi
uidNumber: 1000
gidNumber: 500
homeDirectory: /home/choi
userPassword: horse battery

dn: cn=dba,dc=plant
objectClass: posixGroup
cn: dba
gidNumber: 500
"""
SLAPD_CONFIG = """\
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/inetorgperson.schema
include /etc/ldap/schema/nis.schema
modulepath /usr/lib/ldap
moduleload back_mdb
TLSCertificateFile {certificate}
TLSCertificateKeyFile {key}
database mdb
suffix dc=plant
directory {directory}/data
"""
START_TIMEOUT_SECONDS = 20.0
"""The time within which the server must start listening, even on a busy machine."""


@pytest.fixture(scope="module")
def starttls_port() -> int:
    return free_port()


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory, starttls_port: int) -> Iterator[tuple[str, Path]]:
    """Run ``slapd`` and yield its ``ldaps://`` URL and its certificate."""
    program = shutil.which("slapd", path="/usr/sbin:/usr/local/sbin")
    if program is None:
        pytest.skip("needs Debian's slapd: make test-setup")
    directory = tmp_path_factory.mktemp("ldap")
    certificate, key = DataDirectory(directory).default_certificate()
    (directory / "data").mkdir()
    config = directory / "slapd.conf"
    config.write_text(SLAPD_CONFIG.format(certificate=certificate, key=key, directory=directory))
    subprocess.run(["/usr/sbin/slapadd", "-q", "-f", config], input=LDIF.encode(), check=True, capture_output=True)
    port = free_port()
    url, plain = f"ldaps://127.0.0.1:{port}", f"ldap://127.0.0.1:{starttls_port}"
    with subprocess.Popen([program, "-f", config, "-h", f"{url} {plain}", "-d", "none"]) as process:
        try:
            _wait_for_port(port)
            yield url, certificate
        finally:
            process.terminate()


def _wait_for_port(port: int) -> None:
    deadline = time.monotonic() + START_TIMEOUT_SECONDS
    while True:
        try:
            socket.create_connection(("127.0.0.1", port), 1).close()
            return
        except OSError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.02)


def configure_sso(config_dir: Path, url: str, ca_file: Path | None) -> SingleSignOn:
    file = config_dir / "sign-on.yaml"
    ca_option = f", authority: {ca_file}" if ca_file else ""
    file.write_text(f"ldap: {{server: '{url}', user: 'uid={{name}},dc=plant', base: dc=plant{ca_option}}}")
    return SingleSignOn(file)


async def test_ldap_verifies_password_and_returns_name_and_groups(server: tuple[str, Path], tmp_path: Path) -> None:
    sso = configure_sso(tmp_path, *server)
    kim = ExternalIdentity("kim", ("operators",))
    assert await sso.authenticate("kim", "horse battery") == kim
    assert await sso.authenticate("KIM", "horse battery") == kim  # Names are case-insensitive.
    for name, password in (("kim", "wrong"), ("kim", ""), ("park", "horse battery"), ("kim,dc=plant", "horse battery")):
        assert await sso.authenticate(name, password) is None


async def test_primary_group_counts_although_it_lists_no_members(server: tuple[str, Path], tmp_path: Path) -> None:
    identity = await configure_sso(tmp_path, *server).authenticate("choi", "horse battery")
    assert identity == ExternalIdentity("choi", ("dba",))


async def test_password_is_sent_to_remote_server_only_after_starttls(
    server: tuple[str, Path], starttls_port: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, certificate = server
    monkeypatch.setattr("hasys.manager.auth.sso.ldap.is_loopback", lambda _: False)
    plain = f"ldap://127.0.0.1:{starttls_port}"
    assert await configure_sso(tmp_path, plain, certificate).authenticate("kim", "horse battery") == ExternalIdentity(
        "kim", ("operators",)
    )
    with pytest.raises(Unavailable, match=pattern("ldap.server_unavailable")):
        await configure_sso(tmp_path, plain, None).authenticate("kim", "horse battery")


async def test_server_is_verified_by_ip_address(server: tuple[str, Path], tmp_path: Path) -> None:
    assert await configure_sso(tmp_path, *server).authenticate("kim", "horse battery") == ExternalIdentity(
        "kim", ("operators",)
    )


async def test_password_is_not_sent_when_certificate_name_mismatches(server: tuple[str, Path], tmp_path: Path) -> None:
    url, certificate = server
    with pytest.raises(Unavailable, match="mismatch"):  # loopback, in a form that the certificate does not list
        await configure_sso(tmp_path, url.replace("127.0.0.1", "[::ffff:7f00:1]"), certificate).authenticate(
            "kim", "horse battery"
        )


async def test_password_is_not_sent_when_certificate_is_untrusted(server: tuple[str, Path], tmp_path: Path) -> None:
    with pytest.raises(Unavailable, match=pattern("ldap.server_unavailable", output=re.compile(".*certificate"))):
        await configure_sso(tmp_path, server[0], None).authenticate("kim", "horse battery")


async def test_ldap_users_and_local_users_share_one_login(
    server: tuple[str, Path], tmp_path: Path, database: Database
) -> None:
    sso = configure_sso(tmp_path, *server)
    accounts = AccountStore(database, time.time, time.monotonic, sso.authenticate)
    await accounts.redeem_link(await accounts.create_bootstrap_link(), "lee", "other words here")
    assert (await accounts.login("kim", "horse battery", "here")).groups == ("operators",)
    with pytest.raises(Denied, match=pattern("login.bad_credentials")):
        await accounts.login("kim", "wrong words", "here")
    configure_sso(tmp_path, f"ldaps://127.0.0.1:{free_port()}", server[1])  # a closed port: the LDAP server is down
    with pytest.raises(Unavailable, match=pattern("ldap.server_unavailable")):
        await accounts.login("kim", "horse battery", "here")
    assert (await accounts.login("lee", "other words here", "here")).name == "lee"
