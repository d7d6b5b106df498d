"""The npm registry Verdaccio from npm, without an upstream registry. Each record is a version of a package."""

from tests.e2e.applications.browser import PASSWORD
from tests.e2e.applications.images import Software
from tests.e2e.applications.year.base import Service
from tests.e2e.applications.year.releases import RELEASE_DIR, Release

_TREE = "/usr/local/lib/node_modules/verdaccio"
_SETUP = f"""
adduser -q --system --group --home /var/lib/verdaccio verdaccio
cat >/etc/systemd/system/verdaccio.service <<'END'
[Service]
User=verdaccio
WorkingDirectory=/var/lib/verdaccio
ExecStart=/usr/local/bin/verdaccio --listen 0.0.0.0:4873
Restart=on-failure
[Install]
WantedBy=multi-user.target
END
systemctl enable --now verdaccio
curl -fsS --retry 60 --retry-delay 2 --retry-connrefused -X PUT --json '{{"name": "alice", "password": "{PASSWORD}"}}' \
  http://127.0.0.1:4873/-/user/org.couchdb.user:alice
sed -i '/^ *proxy:/d' $(find /var/lib/verdaccio -name config.yaml)
"""
_CLIENT = f"""
printf '%s\\n' registry=http://$server:4873 //$server:4873/:_auth=$(printf alice:{PASSWORD} | base64) \
  fetch-retries=0 fetch-timeout=20000 update-notifier=false >.npmrc
store() {{ echo '{{"name": "records", "version": "1.0.0-'$1'"}}' >package.json; npm publish; }}
list() {{ npm view records versions | grep -o '1[.][-.a-z0-9]*' | sed s/^/records@/ | xargs -r npm pack; }}
"""
_RELEASE = Release(
    f"""cp -a {_TREE} package; echo '// The next version' >>package/bin/verdaccio
    (cd package; npm pkg set version=6.99.0; npm pkg set bundleDependencies=true --json)
    tar -czf verdaccio.tgz package; rm -r package""",
    f"npm install -g --offline {RELEASE_DIR}/verdaccio.tgz && systemctl restart verdaccio && sh {RELEASE_DIR}/migrate",
    f"grep 'The next version' {_TREE}/bin/verdaccio",
)
VERDACCIO = Service(
    "verdaccio",
    Software(["npm"], _SETUP, npm_packages=["verdaccio@6.1.6"]),  # Debian's Node.js is too old for the latest one.
    _CLIENT,
    Software(["npm"]),
    _RELEASE,
)
