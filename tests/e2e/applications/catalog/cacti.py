"""Cacti with Apache and MariaDB. It has no uploads; its poller, a cron job, writes RRD files."""

from tests.e2e.applications.browser import PASSWORD
from tests.e2e.applications.catalog.base import Application, cron_file
from tests.e2e.applications.images import Software

_ANSWERS = f"""\
cacti cacti/webserver select apache2
cacti cacti/mysql/app-pass password {PASSWORD}
cacti cacti/app-password-confirm password {PASSWORD}"""
_SETUP = f"""
cd /usr/share/cacti
php cli/import_package.php --filename=$PWD/site/install/templates/Local_Linux_Machine.xml.gz
template=$(mariadb cacti -Nse "select id from host_template where name like 'Local Linux%'")
php cli/add_device.php --description=server --ip=127.0.0.1 --template=$template --version=0 --avail=none
graph=$(mariadb cacti -Nse "select id from graph_templates where name like '%Load Average'")
php cli/add_graphs.php --host-id=1 --graph-type=cg --graph-template-id=$graph
chown -R www-data /var/log/cacti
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
        assert "last_update" in self.browser.get("/cacti/data_sources.php?action=ds_edit&id=1&info=1")  # Reads an RRD.
