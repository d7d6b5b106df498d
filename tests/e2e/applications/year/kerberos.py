"""The KDC and the administration server of MIT Kerberos. Each record is a principal that must get a ticket."""

from tests.e2e.applications.browser import PASSWORD
from tests.e2e.applications.images import Software
from tests.e2e.applications.year.base import Service
from tests.e2e.applications.year.releases import debian_release

_ANSWERS = """
krb5-config krb5-config/default_realm string OFFICE.EXAMPLE
krb5-config krb5-config/kerberos_servers string localhost
krb5-config krb5-config/admin_server string localhost
"""
_SETUP = f"""
printf '{PASSWORD}\\n{PASSWORD}\\n' | krb5_newrealm
echo '*/admin *' >>/etc/krb5kdc/kadm5.acl
kadmin.local addprinc -pw {PASSWORD} root/admin
"""
_CLIENT = f"""
export KRB5_CONFIG=$HOME/krb5.conf KRB5CCNAME=$HOME/tickets
printf '%s\\n' [libdefaults] default_realm=OFFICE.EXAMPLE [realms] 'OFFICE.EXAMPLE = {{' kdc=$server }} >krb5.conf
admin() {{ timeout 30 kadmin -s $server -p root/admin -w {PASSWORD} "$@"; }}
store() {{ admin addprinc -pw {PASSWORD} $1; }}
list() {{ admin listprincs 'item-*' | while read -r name; do kinit -V $name <<<{PASSWORD} || exit; done; }}
"""
KERBEROS = Service(
    "krb5-kdc",
    Software(["krb5-kdc krb5-admin-server"], _SETUP, _ANSWERS, recommends=True),
    _CLIENT,
    Software(["krb5-user"]),
    debian_release("krb5-kdc"),
)
