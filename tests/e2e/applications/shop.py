"""Applications for the tests of single features: a web shop with nginx, PHP-FPM and MariaDB, and a static site."""

from tests.e2e.applications.images import Software

_SETUP = r"""
mkdir -p /var/www/shop/{public,uploads,logs} /data/invoices
chown www-data: /var/www/shop/{uploads,logs} /data/invoices
mariadb -e "create database shop; create table shop.orders (id int);
  grant all on shop.* to shop@localhost identified by 'example'"
cat >/var/www/shop/public/index.php <<'END'
<?php
session_start();
$_SESSION['visits'] = ($_SESSION['visits'] ?? 0) + 1;
$database = new mysqli('localhost', 'shop', 'example', 'shop');
if ($id = intval($_GET['add'] ?? 0)) {
    $database->query("insert into orders values ($id)");
    file_put_contents("/var/www/shop/uploads/$id", 'upload');
    file_put_contents("/data/invoices/$id", 'invoice');
}
printf("host=%s orders=%d uploads=%d invoices=%d visits=%d", gethostname(),
    $database->query('select id from orders')->num_rows, count(glob('/var/www/shop/uploads/*')),
    count(glob('/data/invoices/*')), $_SESSION['visits']);
END
cat >/etc/nginx/sites-available/default <<'END'
server {
    listen 80 default_server;
    root /var/www/shop/public;
    index index.php;
    location ~ \.php$ { include snippets/fastcgi-php.conf; fastcgi_pass unix:/run/php/php8.2-fpm.sock; }
}
END
"""

SHOP_PACKAGES = Software(["nginx php-fpm php-mysql mariadb-server"])
SHOP = Software(SHOP_PACKAGES.packages, _SETUP)
"""``/?add=N`` stores an order, an upload and an invoice. Every response counts them, and names the server."""
STATIC_SITE = Software(["nginx"])
