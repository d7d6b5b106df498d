"""The SIP server Kamailio with MariaDB. Each record is a phone's registration, which is saved once a minute."""

from tests.e2e.applications.browser import PASSWORD
from tests.e2e.applications.images import Software
from tests.e2e.applications.year.base import Service
from tests.e2e.applications.year.releases import debian_release

_SETUP = f"""
printf 'SIP_DOMAIN=office.example\\nDBENGINE=MYSQL\\nDBRWPW=kamailiorw\\n' >>/etc/kamailio/kamctlrc
printf '%s\\n' latin1 y y y | DBROOTPWSKIP=yes kamdbctl create
sed -i '1a #!define WITH_MYSQL\\n#!define WITH_AUTH\\n#!define WITH_USRLOCDB' /etc/kamailio/kamailio.cfg
kamctl add alice {PASSWORD}
# Without its database, it exits at boot.
printf '[Unit]\\nAfter=mariadb.service\\n' | install -Dm 644 /dev/stdin /etc/systemd/system/kamailio.service.d/db.conf
"""
_CLIENT = f"""
register() {{ timeout 20 sipsak -vvv -U -i -s sip:alice@$server -u alice -a {PASSWORD} -x 3600 -C $1; }}
store() {{ register sip:$1@192.0.2.99; }}
list() {{ register empty; }}
"""
KAMAILIO = Service(
    "kamailio",
    Software(["mariadb-server kamailio kamailio-mysql-modules"], _SETUP, recommends=True),
    _CLIENT,
    Software(["sipsak"]),
    debian_release("kamailio", siblings=["kamailio-mysql-modules"], needs="sipsak", uses_patch=True),
    saves_late=True,
)
