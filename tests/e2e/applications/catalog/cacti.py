"""Cacti with Apache and MariaDB. It has no uploads; its poller, a cron job, writes RRD files."""

from tests.e2e.applications.browser import PASSWORD
from tests.e2e.applications.catalog.base import Application, cron_file
from tests.e2e.applications.images import Software

_ANSWERS = f"""\
cacti cacti/webserver select apache2
cacti cacti/mysql/app-pass password {PASSWORD}
cacti cacti/app-password-confirm password {PASSWORD}"""
_SETUP = f"""
runuser -u www-data -- php /usr/share/cacti/site/poller.php --force
ls /var/lib/cacti/rra/*.rrd
{cron_file("graph-list", "www-data", "php /usr/share/cacti/cli/add_graphs.php --list-hosts >/dev/null")}
"""


class Cacti(Application):
    software = Software(["mariadb-server apache2 libapache2-mod-php", "cacti"], _SETUP, _ANSWERS)

    def log_in(self):
        self.browser.submit("/cacti/index.php", {"login_username": "admin", "login_password": PASSWORD})

    def store(self, key):
        details = "address1 address2 city state postal_code country timezone latitude longitude zoom alternate_id notes"
        fields = {"name": key, **dict.fromkeys(details.split(), "1")}
        self.browser.submit("/cacti/sites.php?action=edit", fields, action="/cacti/sites.php")

    def verify(self, key):
        assert f">{key}<" in self.browser.get("/cacti/sites.php")
        assert '"Date"' in self.browser.get("/cacti/graph_xport.php?local_graph_id=1&rra_id=0")
