"""The authoritative DNS server Knot. Each record is a host name from a dynamic update, signed with a TSIG key."""

from base64 import b64encode

from tests.e2e.applications.browser import PASSWORD
from tests.e2e.applications.images import Software
from tests.e2e.applications.year.base import Service
from tests.e2e.applications.year.releases import debian_release

_SECRET = b64encode(PASSWORD.encode()).decode()
_SETUP = f"""
sed -i '/^server:/a\\    listen: 0.0.0.0@53' /etc/knot/knot.conf
cat >>/etc/knot/knot.conf <<'END'
key:
  - id: admin
    algorithm: hmac-sha256
    secret: {_SECRET}
acl:
  - id: admin
    key: admin
    action: [update, transfer]
zone:
  - domain: office.example
    acl: admin
END
install -o knot -g knot -m 640 /dev/stdin /var/lib/knot/office.example.zone <<'END'
$TTL 3600
@ SOA ns hostmaster 1 6h 1h 1w 1h
@ NS ns
ns A 192.0.2.11
END
"""
_CLIENT = f"""
key=hmac-sha256:admin:{_SECRET}
store() {{ printf '%s\\n' "server $server" 'zone office.example.' "add $1.office.example. 60 A 192.0.2.99" send |
  timeout 30 knsupdate -y $key; }}
list() {{ timeout 30 kdig -y $key @$server office.example AXFR; }}
"""
KNOT = Service(
    "knot",
    Software(["knot"], _SETUP, recommends=True),
    _CLIENT,
    Software(["knot-dnsutils"]),
    debian_release("knot", needs="knot-dnsutils"),
)
