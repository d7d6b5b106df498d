"""The calendar server DAViCal with Apache and PostgreSQL."""

from tests.e2e.applications.browser import PASSWORD
from tests.e2e.applications.catalog.base import Application, cron_file
from tests.e2e.applications.images import Software

_SETUP = f"""
sed -i '1i local davical davical_app,davical_dba trust' /etc/postgresql/15/main/pg_hba.conf
systemctl reload postgresql@15-main
cd /; runuser -u postgres -- /usr/share/davical/dba/create-database.sh davical {PASSWORD}
cat >/etc/davical/config.php <<'END'
<?php
$c->pg_connect[] = 'dbname=davical port=5432 user=davical_app';
END
a2enmod headers rewrite; a2ensite davical
{cron_file("calendar-dump", "postgres", "pg_dump -Fc davical >/var/lib/postgresql/davical.dump")}
"""
_HOME = "/davical/caldav.php/admin"
_USER = ("-u", f"admin:{PASSWORD}")


class DAViCal(Application):
    software = Software(["postgresql apache2 libapache2-mod-php davical"], _SETUP)

    def log_in(self):
        self.browser.post("/davical/index.php", {"username": "admin", "password": PASSWORD})

    def store(self, key):
        event = f"BEGIN:VEVENT\nUID:{key}\nDTSTART:20300101T090000Z\nDURATION:PT1H\nSUMMARY:{key}\nEND:VEVENT"
        content = ("-H", "Content-Type: text/calendar", "-d", f"BEGIN:VCALENDAR\nVERSION:2.0\n{event}\nEND:VCALENDAR\n")
        self.browser.get(f"{_HOME}/{key}/", *_USER, "-X", "MKCALENDAR")
        self.browser.get(f"{_HOME}/{key}/event.ics", *_USER, "-X", "PUT", *content)

    def verify(self, key):
        assert f"/admin/{key}/" in self.browser.get("/davical/admin.php?action=edit&t=principal&id=1")
        assert f"SUMMARY:{key}" in self.browser.get(f"{_HOME}/{key}/event.ics", *_USER)
