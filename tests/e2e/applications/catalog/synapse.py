"""The Matrix server Synapse from PyPI, behind HAProxy, with SQLite and Redis."""

import json

from tests.e2e.applications.browser import HOST, PASSWORD, picture
from tests.e2e.applications.catalog.base import Application, timer
from tests.e2e.applications.images import Software

_SETUP = f"""
adduser -q --system --group --home /opt/synapse synapse
cd /opt/synapse; python3 -m venv env; env/bin/pip install -q 'matrix-synapse[redis]'
env/bin/python -m synapse.app.homeserver -H {HOST} -c homeserver.yaml --generate-config --report-stats=no
printf '\\nredis:\\n  enabled: true\\nfederation_domain_whitelist: []\\n' >>homeserver.yaml
chown -R synapse: .
cat >/etc/systemd/system/matrix-synapse.service <<'END'
[Service]
Type=notify
Restart=on-abort
User=synapse
WorkingDirectory=/opt/synapse
ExecStart=/opt/synapse/env/bin/python -m synapse.app.homeserver --config-path=/opt/synapse/homeserver.yaml
[Install]
WantedBy=multi-user.target
END
systemctl enable --now matrix-synapse
env/bin/register_new_matrix_user -c homeserver.yaml -u admin -p {PASSWORD} -a http://127.0.0.1:8008
printf 'listen matrix\\n  bind *:80\\n  option forwardfor\\n  server matrix 127.0.0.1:8008\\n' \
>>/etc/haproxy/haproxy.cfg
install -d -o synapse /var/backups/chat
{timer("chat-media", "synapse", "tar -cf /var/backups/chat/media.tar -C /opt/synapse media_store")}
"""
_ACCOUNT = f"/_matrix/client/v3/user/@admin:{HOST}/account_data"


class Synapse(Application):
    software = Software(["haproxy redis-server python3-venv"], _SETUP, wheels=["matrix-synapse[redis]"])
    _headers = ()

    def log_in(self):
        request = json.dumps({"type": "m.login.password", "user": "admin", "password": PASSWORD})
        token = self._api("/_matrix/client/v3/login", "--json", request)["access_token"]
        self._headers = ("-H", f"Authorization: Bearer {token}")

    def store(self, key):
        content = (
            "-H",
            "Content-Type: application/octet-stream",
            "--data-binary",
            f"@{self.browser.save_picture(key)}",
        )
        upload = self._api("/_matrix/media/v3/upload", *content)
        self._api(f"{_ACCOUNT}/{key}", "-X", "PUT", "--json", json.dumps(upload))

    def verify(self, key):
        name = self._api(f"{_ACCOUNT}/{key}")["content_uri"].removeprefix("mxc://")
        assert self.browser.download(f"/_matrix/client/v1/media/download/{name}", *self._headers) == picture(key)

    def _api(self, path, *options):
        return json.loads(self.browser.get(path, *self._headers, *options))
