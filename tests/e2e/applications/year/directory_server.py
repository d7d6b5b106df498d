"""389 Directory Server. Each record is an LDAP entry."""

from tests.e2e.applications.browser import PASSWORD
from tests.e2e.applications.images import Software
from tests.e2e.applications.year.base import Service
from tests.e2e.applications.year.releases import debian_release

_SETUP = f"""
cat >office.inf <<'END'
[general]
[slapd]
instance_name = office
root_password = {PASSWORD}
[backend-userroot]
suffix = dc=example,dc=com
sample_entries = yes
END
dscreate from-file office.inf
"""
_CLIENT = f"""
options=(-x -o nettimeout=5 -H ldap://$server -D 'cn=Directory Manager' -w {PASSWORD})
store() {{ printf 'dn: cn=%s,dc=example,dc=com\\nobjectClass: device\\n' $1 | ldapadd "${{options[@]}}"; }}
list() {{ ldapsearch "${{options[@]}}" -b dc=example,dc=com objectClass=device cn; }}
"""
DIRECTORY_SERVER = Service(
    "dirsrv@office",
    Software(["389-ds-base"], _SETUP),
    _CLIENT,
    Software(["ldap-utils"]),
    debian_release("389-ds-base", uses_patch=True),
)
