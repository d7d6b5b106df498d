"""The company's LDAP server and OpenID Connect provider, on the lab's client machine."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from werkzeug.serving import make_server

from hasys.lab.shell import in_netns
from tests.e2e.manual.browser import PASSWORD
from tests.e2e.manual.servers import Servers
from tests.support import oidc
from tests.support.certs import CertificateFiles, issue, make_ca

ADDRESS = "192.0.2.200"
LDAP_HOST, OIDC_HOST = "ldap.example.com", "login.example.com"
LDAP_USER, OIDC_USER = "choi", "park"
"""Both users belong to the directory group ``operators``."""

_LDIF = f"""\
dn: dc=example,dc=com
objectClass: dcObject
objectClass: organization
o: example

dn: ou=people,dc=example,dc=com
objectClass: organizationalUnit

dn: uid={LDAP_USER},ou=people,dc=example,dc=com
objectClass: inetOrgPerson
cn: {LDAP_USER}
sn: {LDAP_USER}
userPassword: {PASSWORD}

dn: cn=operators,dc=example,dc=com
objectClass: groupOfNames
member: uid={LDAP_USER},ou=people,dc=example,dc=com
"""
_SLAPD_CONFIG = """\
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/inetorgperson.schema
modulepath /usr/lib/ldap
moduleload back_mdb
TLSCertificateFile {files.certificate}
TLSCertificateKeyFile {files.key}
database mdb
suffix dc=example,dc=com
directory {directory}
"""


@contextmanager
def identity_servers(servers: Servers, manager: str, directory: Path) -> Iterator[None]:
    """Run both servers. The machine ``manager`` resolves their names and trusts their CA."""
    ca = make_ca("company")
    ldap, provider = (issue(ca, directory / host, host) for host in (LDAP_HOST, OIDC_HOST))
    servers.write(manager, "/usr/local/share/ca-certificates/company.crt", ldap.ca.read_text())
    servers[manager].run(f"update-ca-certificates && echo {ADDRESS} {LDAP_HOST} {OIDC_HOST} >>/etc/hosts")
    _start_ldap(servers, ldap, directory)
    with oidc.provider_app(OIDC_USER, ["operators"]) as app:
        tls = (str(provider.certificate), str(provider.key))
        server = in_netns(servers.lab.client.netns, lambda: make_server(ADDRESS, 443, app, True, ssl_context=tls))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()
            server.server_close()


def _start_ldap(servers: Servers, files: CertificateFiles, directory: Path) -> None:
    """Start a daemon that ends with the lab."""
    config = directory / "slapd.conf"
    config.write_text(_SLAPD_CONFIG.format(files=files, directory=directory))
    servers.lab.client.run("/usr/sbin/slapadd", "-q", "-f", str(config), feed=_LDIF)
    servers.lab.client.run("/usr/sbin/slapd", "-f", str(config), "-h", f"ldaps://{ADDRESS}")
