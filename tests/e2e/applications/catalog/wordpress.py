"""WordPress with nginx, PHP-FPM and MariaDB."""

import json

from tests.e2e.applications.browser import HOST, PASSWORD, picture
from tests.e2e.applications.catalog.base import Application, crontab, mariadb
from tests.e2e.applications.images import Software

_SETUP = rf"""
{mariadb("wordpress")}
install -m 640 -g www-data /dev/stdin /etc/wordpress/config-{HOST}.php <<'END'
<?php
define('DB_NAME', 'wordpress');
define('DB_USER', 'wordpress');
define('DB_PASSWORD', '{PASSWORD}');
define('DB_HOST', 'localhost');
define('WP_CONTENT_DIR', '/var/lib/wordpress/wp-content');
define('DISABLE_WP_CRON', true);
define('WP_HTTP_BLOCK_EXTERNAL', true);
END
cat >/etc/nginx/sites-available/blog <<'END'
server {{
    listen 80;
    server_name {HOST};
    root /usr/share/wordpress;
    index index.php;
    location / {{ try_files $uri $uri/ /index.php?$args; }}
    location /wp-content/ {{ root /var/lib/wordpress; }}
    location ~ \.php$ {{ include snippets/fastcgi-php.conf; fastcgi_pass unix:/run/php/php-fpm.sock; }}
}}
END
ln -s ../sites-available/blog /etc/nginx/sites-enabled/
systemctl restart nginx
curl -sSf -H 'Host: {HOST}' 'http://127.0.0.1/wp-admin/install.php?step=2' -d weblog_title=Office -d user_name=admin \
  -d admin_password={PASSWORD} -d admin_password2={PASSWORD} -d admin_email=admin@{HOST} | grep Success
{crontab("www-data", f"HTTP_HOST={HOST} php /usr/share/wordpress/wp-cron.php")}
"""


class WordPress(Application):
    software = Software(["nginx php-fpm mariadb-server wordpress wordpress-theme-twentytwentythree"], _SETUP)

    def log_in(self):
        self.browser.submit("/wp-login.php", {"log": "admin", "pwd": PASSWORD, "redirect_to": "/"})
        self._nonce = self.browser.get("/wp-admin/admin-ajax.php?action=rest-nonce")

    def store(self, key):
        self.browser.post(self._route("posts"), {"title": key, "status": "private"})
        self.browser.post(self._route("media"), {}, ("file", key))

    def verify(self, key):
        assert key in self.browser.get(f"{self._route('posts')}&status=private")
        (upload,) = json.loads(self.browser.get(f"{self._route('media')}&search={key}"))
        assert self.browser.download(upload["source_url"]) == picture(key)

    def _route(self, name):
        return f"/index.php?rest_route=/wp/v2/{name}&_wpnonce={self._nonce}"
