"""Redmine with Apache, Passenger and PostgreSQL."""

import re

from tests.e2e.applications.browser import picture
from tests.e2e.applications.catalog.base import Application, crontab
from tests.e2e.applications.images import Software

_ANSWERS = """\
redmine redmine/instances/default/dbconfig-install boolean true
redmine redmine/instances/default/database-type select pgsql"""
_SETUP = f"""
cp /usr/share/doc/redmine/examples/apache2-passenger-host.conf /etc/apache2/sites-available/redmine.conf
a2enmod passenger; a2ensite redmine; a2dissite 000-default
cd /; runuser -u postgres -- psql redmine_default -c 'update users set must_change_passwd = false'
install -d -o postgres /var/backups/redmine
{crontab("postgres", "pg_dump -Fc -f /var/backups/redmine/latest.dump redmine_default")}
"""


class Redmine(Application):
    software = Software(["postgresql", "redmine-pgsql redmine apache2 libapache2-mod-passenger"], _SETUP, _ANSWERS)

    def log_in(self):
        self.browser.submit("/login", {"username": "admin", "password": "admin"})

    def store(self, key):
        fields = {"name": key, "identifier": key, "is_public": "0", "enabled_module_names][": "files"}
        self.browser.submit("/projects/new", {f"project[{k}]": v for k, v in fields.items()}, action="/projects")
        files = f"/projects/{key}/files"
        self.browser.submit(f"{files}/new", {"commit": "Add"}, ("attachments[dummy][file]", key), files)

    def verify(self, key):
        (number, *_) = re.findall(r"/attachments/(?:download/)?(\d+)", self.browser.get(f"/projects/{key}/files"))
        assert self.browser.download(f"/attachments/download/{number}") == picture(key)
