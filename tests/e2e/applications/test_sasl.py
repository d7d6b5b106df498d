"""Tests for servers whose users are in the SASL database. Each follows the advice about the realm, and then logs in."""

import pytest

from tests.e2e.applications.images import Software
from tests.e2e.applications.office import VIP, open_office
from tests.support.messages import has_message

pytestmark = [pytest.mark.lab, pytest.mark.long]

SERVERS = Software(
    ["sasl2-bin libsasl2-modules postfix slapd ldap-utils memcached curl"],
    r"""
for user in postfix openldap; do adduser $user sasl; done
postconf -X myhostname; postconf smtpd_sasl_auth_enable=yes; postconf -F smtp/inet/chroot=n
printf 'dn: cn=config\nchangetype: modify\nadd: olcSaslAuxprops\nolcSaslAuxprops: sasldb\n' |
  ldapmodify -Q -Y EXTERNAL -H ldapi:///
sed -i 's/^-l .*/-S/' /etc/memcached.conf
mkdir -p /etc/sasl2; echo 'mech_list: plain' >/etc/sasl2/memcached.conf
""",
    "postfix postfix/main_mailer_type select Internet Site\npostfix postfix/mailname string office.example",
)
MEMCACHED_LOGIN = r"""python3 -c '
import socket, struct, sys
body, server = b"PLAIN\0%s\0example" % sys.argv[2].encode(), socket.create_connection((sys.argv[1], 11211), 10)
server.sendall(struct.pack(">BBH4xI12x", 0x80, 0x21, 5, len(body)) + body)
sys.exit(server.recv(24)[6:8] != bytes(2))'"""
SET_SASL_HOST = (
    r"printf 'dn: cn=config\nchangetype: modify\nadd: olcSaslHost\nolcSaslHost: n1\n' | "
    "ldapmodify -Q -Y EXTERNAL -H ldapi:///"
)


def create_user(name: str, realm: str) -> str:
    return f"echo example | saslpasswd2 -p -c -u {realm} {name}"


def test_users_log_in_after_a_move(images) -> None:
    with open_office(images, SERVERS) as office:

        def move(group: str, login: str) -> None:
            office.wait_redundant(group)
            office.sh("n1", f"hasys switchover {group} --to n2 --yes")
            office.wait_success("n1", login)

        # Postfix gets its first user after the protection.
        smtp = "curl -fsS -m 20 -u alice:example --login-options AUTH=PLAIN -X NOOP smtp://"
        protect = f"hasys protect postfix --no-module --group mail --address {VIP} --proof none --yes"
        assert "sasldb2" not in office.sh("n1", protect).output
        office.wait_redundant("mail")
        realm = office["n1"].run("postconf -h myhostname").output.strip()
        office["n1"].run(create_user("alice", realm))
        office.wait_success("n1", smtp + VIP)
        setting = f"smtpd_sasl_local_domain = {realm}"
        office.wait_success("n1", f"hasys doctor diff mail -o json | grep -F '{setting}'")
        office.sh("n1", "hasys doctor diff mail --fix --yes; hasys status mail | grep 'not redundant'")

        # The group moves before anyone has followed the advice.
        office.sh("n1", "hasys switchover mail --to n2 --yes")
        office.wait_success("n1", f"{smtp}{VIP}; test $? = 67")  # The login is denied.
        office.wait_success("n2", f"hasys doctor diff mail -o json | grep -F '{setting}'")
        office.wait_success("n2", f"hasys status mail -o json | grep -F '{setting}'")
        office.wait_success("n2", "hasys status mail | grep 'not redundant'")
        office["n2"].run(f"postconf '{setting}'; postfix reload")
        office.wait_success("n1", smtp + VIP)
        office.wait_redundant("mail")

        # The new user is a difference for Postfix too, whose Active now has the older database.
        protect = "hasys protect slapd --group ldap --address 192.0.2.126 --proof none --yes"
        office["n1"].run(create_user("bob", "n1"))
        office.wait_success("n1", "hasys status mail | grep file:/etc/sasldb2")
        assert has_message(office.sh("n1", protect, check=False).output, "sasl.set_realm", setting="olcSaslHost: n1")
        office["n1"].run(SET_SASL_HOST)
        office.sh("n1", protect)
        move("ldap", "ldapwhoami -N -Y CRAM-MD5 -U bob -w example -H ldap://192.0.2.126")

        protect = "hasys protect memcached --group cache --address 192.0.2.127 --proof none --yes"
        office["n1"].run("chown memcache /etc/sasldb2")  # It drops its supplementary groups.
        assert has_message(office.sh("n1", protect, check=False).output, "sasl.move_users", realm="n1")
        office["n1"].run(f"{create_user('bob', 'office')}; saslpasswd2 -d -u n1 bob; saslpasswd2 -d -u {realm} alice")
        office.sh("n1", protect)
        move("cache", f"{MEMCACHED_LOGIN} 192.0.2.127 bob@office")
        office.wait_success("n1", "hasys status cache | grep -E 'Monitor/cache-answers +Ok'")
