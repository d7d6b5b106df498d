"""The package index devpi from PyPI, in a user's home directory, under Supervisor and behind nginx."""

import json

from tests.e2e.applications.browser import HOST, PASSWORD, picture
from tests.e2e.applications.catalog.base import Application, crontab
from tests.e2e.applications.images import Software

_SETUP = f"""
adduser -q --disabled-password --gecos '' packages
runuser -u packages -- sh -ec 'cd; python3 -m venv venv; venv/bin/pip install -q devpi-server
  venv/bin/devpi-init --no-root-pypi --root-passwd {PASSWORD}; venv/bin/devpi-gen-secret --secretfile .devpi/secret'
cat >/etc/supervisor/conf.d/devpi.conf <<'END'
[program:devpi-server]
command=/home/packages/venv/bin/devpi-server --offline-mode --secretfile /home/packages/.devpi/secret
environment=HOME=/home/packages
user=packages
END
cat >/etc/nginx/sites-available/default <<'END'
server {{
    listen 80;
    server_name {HOST};
    location / {{ proxy_pass http://localhost:3141; proxy_set_header X-Outside-Url $scheme://$host; }}
}}
END
{crontab("packages", "venv/bin/devpi-fsck >/dev/null")}
"""


class Devpi(Application):
    software = Software(["nginx supervisor python3-venv"], _SETUP, wheels=["devpi-server"])
    _options = ()

    def log_in(self):
        token = self._api("/+login", "--json", json.dumps({"user": "root", "password": PASSWORD}))["password"]
        self._options = ("-u", f"root:{token}")

    def store(self, key):
        self._api(f"/root/{key}", "-X", "PUT", "--json", '{"bases": []}')
        file = f"content=@{self.browser.save_picture(key)};filename={key}-1.0.zip"
        fields = (":action=file_upload", f"name={key}", "version=1.0", file)
        self.browser.get(f"/root/{key}/", *self._options, *(f"-F{field}" for field in fields))

    def verify(self, key):
        assert self._api("/+api")["authstatus"][:2] == ["ok", "root"]
        (link,) = self._api(f"/root/{key}/{key}/1.0")["+links"]
        assert self.browser.download(link["href"]) == picture(key)

    def _api(self, path, *options):
        return json.loads(self.browser.get(path, "-H", "Accept: application/json", *self._options, *options))["result"]
