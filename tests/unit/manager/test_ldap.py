"""People log in with the name and the password of their directory: a real OpenLDAP on loopback."""

from __future__ import annotations

import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.api.schema.errors import Denied
from hasys.manager.accounts import Accounts
from hasys.manager.database import Database
from hasys.manager.home import Home
from hasys.manager.signon import Member, SignOn
from hasys.model.errors import Unavailable

pytestmark = [pytest.mark.anyio, pytest.mark.filterwarnings("ignore:.*deprecated")]  # ldap3's
PEOPLE = """\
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
"""
SETTINGS = """\
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/inetorgperson.schema
modulepath /usr/lib/ldap
moduleload back_mdb
TLSCertificateFile {certificate}
TLSCertificateKeyFile {key}
database mdb
suffix dc=plant
directory {folder}/data
"""
BEGUN = 20.0
"""Seconds in which the server must listen, on a busy machine too."""


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[str, Path]]:
    """Its address, and the certificate to trust. At the next port it waits for StartTLS."""
    program = shutil.which("slapd", path="/usr/sbin:/usr/local/sbin")
    if program is None:
        pytest.skip("needs Debian's slapd: make setup")
    folder = tmp_path_factory.mktemp("ldap")
    certificate, key = Home(folder).certificate()
    (folder / "data").mkdir()
    settings = folder / "slapd.conf"
    settings.write_text(SETTINGS.format(certificate=certificate, key=key, folder=folder))
    subprocess.run(["/usr/sbin/slapadd", "-q", "-f", settings], input=PEOPLE.encode(), check=True, capture_output=True)
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
    url, plain = f"ldaps://127.0.0.1:{port}", f"ldap://127.0.0.1:{port + 1}"
    with subprocess.Popen(
        [program, "-f", settings, "-h", f"{url} {plain}", "-d", "0"], stderr=subprocess.DEVNULL
    ) as process:
        try:
            _wait(port)
            yield url, certificate
        finally:
            process.terminate()


def _wait(port: int) -> None:
    ends = time.monotonic() + BEGUN
    while True:
        try:
            socket.create_connection(("127.0.0.1", port), 1).close()
            return
        except OSError:
            if time.monotonic() > ends:
                raise
            time.sleep(0.02)


def sign_on(folder: Path, url: str, authority: Path | None) -> SignOn:
    file = folder / "sign-on.yaml"
    trusted = f", authority: {authority}" if authority else ""
    file.write_text(f"ldap: {{server: '{url}', user: 'uid={{name}},dc=plant', base: dc=plant{trusted}}}")
    return SignOn(file)


async def test_the_directory_knows_the_password_the_name_and_the_groups(
    server: tuple[str, Path], tmp_path: Path
) -> None:
    directory = sign_on(tmp_path, *server)
    kim = Member("kim", ("operators",))
    assert await directory.ask("kim", "horse battery") == kim
    assert await directory.ask("KIM", "horse battery") == kim  # one account, however he types it
    for name, password in (("kim", "wrong"), ("kim", ""), ("park", "horse battery"), ("kim,dc=plant", "horse battery")):
        assert await directory.ask(name, password) is None


async def test_a_server_elsewhere_gets_a_password_only_after_it_has_turned_to_tls(
    server: tuple[str, Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    url, certificate = server
    port = int(url.rpartition(":")[2]) + 1
    monkeypatch.setattr("hasys.manager.signon.directory.is_here", lambda _: False)
    plain = f"ldap://127.0.0.1:{port}"
    assert await sign_on(tmp_path, plain, certificate).ask("kim", "horse battery") == Member("kim", ("operators",))
    with pytest.raises(Unavailable, match="does not say who you are"):
        await sign_on(tmp_path, plain, None).ask("kim", "horse battery")


async def test_a_server_is_verified_by_its_ip_address_on_every_python(
    server: tuple[str, Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    from ldap3.utils import tls_backport  # importing ldap3 warns, which only a running test may ignore

    monkeypatch.setattr("ldap3.core.tls.match_hostname", tls_backport.match_hostname)  # as from Python 3.12 on
    assert await sign_on(tmp_path, *server).ask("kim", "horse battery") == Member("kim", ("operators",))


async def test_a_server_whose_certificate_has_another_name_gets_no_password(
    server: tuple[str, Path], tmp_path: Path
) -> None:
    url, certificate = server
    with pytest.raises(Unavailable, match="mismatch"):  # the same loopback address, in a spelling that it does not name
        await sign_on(tmp_path, url.replace("127.0.0.1", "[::ffff:7f00:1]"), certificate).ask("kim", "horse battery")


async def test_a_server_whose_certificate_nobody_vouches_for_gets_no_password(
    server: tuple[str, Path], tmp_path: Path
) -> None:
    with pytest.raises(Unavailable, match=r"does not say who you are.*certificate"):
        await sign_on(tmp_path, server[0], None).ask("kim", "horse battery")


async def test_people_of_the_directory_and_people_with_a_password_here_log_in_at_one_door(
    server: tuple[str, Path], tmp_path: Path, database: Database
) -> None:
    directory = sign_on(tmp_path, *server)
    accounts = Accounts(database, time.time, time.monotonic, directory.ask)
    await accounts.enter(await accounts.first_link(), "lee", "other words here")
    assert (await accounts.login("kim", "horse battery", "here")).groups == ("operators",)
    with pytest.raises(Denied, match="is wrong"):
        await accounts.login("kim", "wrong words", "here")
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
    sign_on(tmp_path, f"ldaps://127.0.0.1:{port}", server[1])  # closed again: the directory is gone
    with pytest.raises(Unavailable, match="does not say who you are"):
        await accounts.login("kim", "horse battery", "here")
    assert (await accounts.login("lee", "other words here", "here")).name == "lee"
