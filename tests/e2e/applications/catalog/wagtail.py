"""Wagtail from PyPI in a virtual environment, with nginx, a socket-activated Gunicorn and PostgreSQL."""

import re

from tests.e2e.applications.browser import HOST, PASSWORD, picture
from tests.e2e.applications.catalog.base import Application, crontab, postgresql
from tests.e2e.applications.images import Software

_MANAGE = "/opt/cms/venv/bin/python /opt/cms/site/manage.py"
_SETUP = f"""
{postgresql("cms")}
adduser -q --disabled-password --gecos '' cms
python3 -m venv /opt/cms/venv
/opt/cms/venv/bin/pip install -q wagtail gunicorn psycopg2-binary
mkdir /opt/cms/site; /opt/cms/venv/bin/wagtail start office /opt/cms/site
cat >/opt/cms/site/office/settings/local.py <<'END'
DEBUG = False
SECRET_KEY = "{PASSWORD}"
ALLOWED_HOSTS = ["{HOST}"]
DATABASES = {{"default": {{"ENGINE": "django.db.backends.postgresql", "NAME": "cms"}}}}
WAGTAILDOCS_EXTENSIONS = ["png"]
END
chown -R cms: /opt/cms/site
runuser -u cms -- sh -ec '{_MANAGE} migrate -v0; {_MANAGE} collectstatic --noinput
  DJANGO_SUPERUSER_PASSWORD={PASSWORD} {_MANAGE} createsuperuser --noinput --username admin --email admin@{HOST}'
cat >/etc/systemd/system/gunicorn.socket <<'END'
[Socket]
ListenStream=/run/gunicorn.sock
SocketUser=www-data
[Install]
WantedBy=sockets.target
END
cat >/etc/systemd/system/gunicorn.service <<'END'
[Unit]
Requires=gunicorn.socket
After=network.target
[Service]
Type=notify
User=cms
WorkingDirectory=/opt/cms/site
ExecStart=/opt/cms/venv/bin/gunicorn --timeout 150 office.wsgi
KillMode=mixed
PrivateTmp=true
END
systemctl enable gunicorn.socket
cat >/etc/nginx/sites-available/default <<'END'
server {{
    listen 80;
    server_name {HOST};
    location /static/ {{ root /opt/cms/site; }}
    location / {{ include proxy_params; proxy_pass http://unix:/run/gunicorn.sock; }}
}}
END
{crontab("cms", f"{_MANAGE} publish_scheduled")}
"""


class Wagtail(Application):
    software = Software(
        ["postgresql nginx python3-venv"], _SETUP, wheels=["wagtail~=7.0.0", "gunicorn", "psycopg2-binary"]
    )

    def log_in(self):
        self.browser.submit("/admin/login/", {"username": "admin", "password": PASSWORD})

    def store(self, key):
        self.browser.submit("/admin/documents/add/", {"title": key}, ("file", key))

    def verify(self, key):
        (link,) = set(re.findall(rf"/documents/\d+/{key}.png", self.browser.get("/admin/documents/")))
        assert self.browser.download(link) == picture(key)
