"""Test which configuration files count as having a password."""

import pytest

from hasys.model.secret_patterns import sets_password


@pytest.mark.parametrize(
    "line",
    [
        "define( 'DB_PASSWORD', 'Kq7' );",
        "url=jdbc:postgresql://db/shop?user=app&password=Kq7",
        "DATABASE_URL=postgresql://app:Kq7@db/shop",
        "requirepass Kq7",
        "  auth_pass Kq7",
        'OPTIONS="--token Kq7"',
        "'password' => 'Kq7',",
    ],
)
def test_password_is_found(line: str) -> None:
    assert sets_password(f"port = 1\n{line}\n")


@pytest.mark.parametrize(
    "line",
    [
        "  # password = example",
        "PasswordAuthentication no",
        "password_file /etc/mosquitto/passwd",
        "secrets file = /etc/rsyncd.secrets",
        "rsa_private_key_file=/etc/ssl/private/shop.key",
        "unix password sync = yes",
        "passwd program = /usr/bin/passwd %u",
        "proxy_pass http://127.0.0.1:8080;",
        'PASSWORD=""',
        "token = $TOKEN",
    ],
)
def test_file_without_a_password_can_be_replicated(line: str) -> None:
    assert not sets_password(f"{line}\nport = 1\n")
