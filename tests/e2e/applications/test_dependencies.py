"""Tests for services that depend on the host name or on a directory service, or that save their data late."""

import json

import pytest

from tests.e2e.applications.images import Software
from tests.e2e.applications.office import VIP, Office, open_office
from tests.e2e.applications.year.base import Service
from tests.e2e.applications.year.ejabberd import EJABBERD
from tests.e2e.applications.year.victoria_metrics import VICTORIA_METRICS
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.long]

FILE_SERVER = Software(
    ["slapd ldap-utils samba samba-vfs-modules smbclient", "nslcd libnss-ldapd"],
    r"""
ldapadd -Q -Y EXTERNAL -H ldapi:/// </usr/share/doc/samba/examples/LDAP/samba.ldif
ldapadd -x -D cn=admin,dc=office,dc=example -w example <<END
dn: cn=staff,dc=office,dc=example
objectClass: posixGroup
gidNumber: 10000

dn: uid=kim,dc=office,dc=example
objectClass: account
objectClass: posixAccount
cn: kim
uidNumber: 10001
gidNumber: 10000
homeDirectory: /home/kim
END
printf 'uid nslcd\ngid nslcd\nuri ldap://127.0.0.1/\nbase dc=office,dc=example\n' >/etc/nslcd.conf
sed -i -E '/^(passwd|group):/s/$/ ldap/' /etc/nsswitch.conf; systemctl restart nslcd
cat >/etc/samba/smb.conf <<END
[global]
server role = standalone server
passdb backend = ldapsam:ldap://127.0.0.1
ldap suffix = dc=office,dc=example
ldap admin dn = cn=admin,dc=office,dc=example
ldap ssl = off
[docs]
path = /data/docs
read only = no
END
smbpasswd -w example; systemctl disable nmbd
install -d -o kim -g staff /data/docs; echo text >/data/docs/letter
printf 'example\nexample\n' | smbpasswd -s -a kim
printf 'username = kim\npassword = example\n' | install -m 600 /dev/stdin /etc/probe.auth
""",
    "slapd slapd/domain string office.example\nslapd slapd/password1 password example\n"
    "slapd slapd/password2 password example",
)
BROKER = Software(
    ["mosquitto mosquitto-clients"], r"printf 'listener 1883\nallow_anonymous true\n' >/etc/mosquitto/conf.d/plant.conf"
)
ORDINARY_SERVERS = Software(
    ["nginx php-fpm mariadb-server postgresql", "apache2 libapache2-mod-php"],
    "sed -i 's/^Listen 80$/Listen 8080/' /etc/apache2/ports.conf",
)


def read_group(office: Office) -> dict:
    return json.loads(office["n1"].run("hasys status -o json 2>/dev/null", check=False).output)["groups"][0]


def test_user_of_a_directory_logs_in_to_samba_after_a_move(images) -> None:
    client = "smbclient //$HASYS_ADDRESS/docs -A /etc/probe.auth -c ls"
    protect = f"hasys protect smbd slapd --group files --address {VIP} --yes --client '{client}'"
    with open_office(images, FILE_SERVER) as office:
        refusal = office.sh("n1", protect, check=False)
        assert refusal.status == 1
        assert has_message(refusal.output, "protect.samba_name_fix", name="N1")
        office["n1"].run("sed -i '1a netbios name = N1' /etc/samba/smb.conf")
        output = office.sh("n1", f"{protect} --dry-run").output
        assert has_message(output, "preparation.connect_directory")
        assert has_message(output, "proof.directory_service")
        assert has_message(output, "risk.lookup_waits")  # The test does not follow that advice.
        office.sh("n1", f"{protect} --proof switchover")
        office.wait_redundant("files")
        assert has_message(office.sh("n1", "hasys status files").output, "proof.by_move")
        assert read_group(office)["active"] == "n2"
        office["n2"].run("getent passwd kim && ! grep kim /etc/passwd")
        office["n1"].run("! getent passwd kim")  # nslcd now makes no attempt for reconnect_retrytime.
        office.sh("n1", "hasys switchover files --yes")
        office["n1"].run(client.replace("$HASYS_ADDRESS", VIP))
        office.wait_redundant("files")
        office.sh("n1", "hasys switchover files --yes")
        office.wait_redundant("files")
        office["n1"].run("systemctl disable nslcd")
        office.wait_success("n1", "hasys status files | grep lookup:users")
        assert not read_group(office)["redundant"]


@pytest.mark.parametrize(
    ("service", "sign"),
    [(VICTORIA_METRICS, "risk.no_journal"), (EJABBERD, "risk.buffered_log")],
    ids=["samples", "xmpp"],
)
def test_plan_warns_of_late_saving(images, service: Service, sign: str) -> None:
    with open_office(images, service.server_software) as office:
        office.wait_success("n1", f"systemctl is-active {service.name}")
        if service is VICTORIA_METRICS:  # An empty database has no data files yet.
            office["n1"].run("apt-get -qq -y install curl")
            office.wait_success("n1", service.call("127.0.0.1", "store item-first"))
            office.wait_success("n1", "find /var/lib/victoria-metrics -name items.bin | grep .")
        assert has_message(office.sh("n1", f"hasys protect {service.name} --address {VIP} --dry-run").output, sign)


def test_ordinary_servers_get_no_warning_of_late_saving(images) -> None:
    with open_office(images, ORDINARY_SERVERS) as office:
        units = "nginx apache2 php8.2-fpm mariadb postgresql@15-main"
        office["n1"].run(f"systemctl restart {units}")  # The journal now has a stop of each.
        for names in (units, "nginx", "apache2"):
            output = office.sh("n1", f"hasys protect {names} --group web --address {VIP} --dry-run --force").output
            assert not has_message(output, "risk.saves_late")


def test_only_a_client_proves_a_broker(images) -> None:
    with open_office(images, BROKER) as office:
        output = office.sh("n1", f"hasys protect mosquitto --address {VIP} --yes --proof drill").output
        assert "autosave_interval" in output
        assert has_message(output, "proof.only_started")
        assert has_message(office.sh("n1", "hasys status mosquitto").output, "proof.started_in_drill")
        assert "autosave_interval" not in office.sh("n1", "hasys doctor", check=False).output

        add = "hasys protect --group mosquitto --yes --proof drill --client"
        assert has_message(office.sh("n1", f"{add} true", check=False).output, "proof.client_proves_nothing")
        office["n1"].run("echo 1 >/etc/probe.txt")
        office.sh("n1", f"{add} 'mosquitto_pub -h $HASYS_ADDRESS -q 1 -t probe -f /etc/probe.txt'", check=False)
        office.sh("n1", "hasys doctor diff mosquitto --fix --yes; hasys protect --group mosquitto --yes --proof drill")
        assert has_message(office.sh("n1", "hasys status mosquitto").output, "proof.by_drill")
        assert [proof["proven"] for proof in read_group(office)["proofs"]] == [True]
