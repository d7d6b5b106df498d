"""The Tryton ERP server with its scheduler, its worker and PostgreSQL."""

import base64

from tests.e2e.applications.browser import HOST, PASSWORD, picture
from tests.e2e.applications.catalog.base import Application, postgresql, timer
from tests.e2e.applications.images import Software

_SETUP = f"""
{postgresql("tryton")}
install -m 640 -g tryton /dev/stdin /etc/tryton/trytond.conf <<'END'
[web]
listen = 0.0.0.0:8000
[database]
uri = postgresql://tryton:{PASSWORD}@localhost:5432/
path = /var/lib/tryton
[queue]
worker = True
END
echo {PASSWORD} >/tmp/password
TRYTONPASSFILE=/tmp/password runuser -u tryton -- \\
  trytond-admin -c /etc/tryton/trytond.conf -d tryton --all --email admin@{HOST}
systemctl enable tryton-server tryton-server-cron@tryton tryton-server-worker@tryton
{timer("erp-dump", "tryton", "pg_dump -Fc -f /var/lib/tryton/latest.dump tryton", "postgresql.service")}
"""


class Tryton(Application):
    software = Software(["postgresql", "tryton-server python3-psycopg2"], _SETUP)
    _headers = ()

    def log_in(self):
        user, session = self._api("common.db.login", "admin", {"password": PASSWORD})
        token = base64.b64encode(f"admin:{user}:{session}".encode()).decode()
        self._headers = ("-H", f"Authorization: Session {token}")

    def store(self, key):
        data = {"__class__": "bytes", "base64": base64.b64encode(picture(key)).decode()}
        self._api("model.ir.attachment.create", [{"name": key, "resource": "res.user,1", "data": data}], {})

    def verify(self, key):
        (row,) = self._api("model.ir.attachment.search_read", [["name", "=", key]], 0, None, None, ["data"], {})
        assert base64.b64decode(row["data"]["base64"]) == picture(key)

    def _api(self, method, *parameters):
        return self.browser.call(":8000/tryton/", {"method": method, "params": parameters}, *self._headers)
