"""Time-based one-time passwords (RFC 6238) with the parameters that every authenticator app supports."""

import base64
import hmac
import secrets
from urllib.parse import quote, urlencode

from cryptography.hazmat.primitives.hashes import SHA1
from cryptography.hazmat.primitives.twofactor.hotp import HOTP

try:
    import segno
except ModuleNotFoundError:  # A pip upgrade without the extra installs no new library. Users can type the key instead.
    segno = None  # type: ignore[assignment]

STEP_SECONDS, DIGITS = 30, 6
_KEY_BYTES = 20


def create_key() -> str:
    """Return a random key in Base32, as users type it into an app."""
    return base64.b32encode(secrets.token_bytes(_KEY_BYTES)).decode()


def time_step(now: float) -> int:
    return int(now // STEP_SECONDS)


def generate_code(key: str, step: int) -> str:
    return HOTP(base64.b32decode(key), DIGITS, SHA1()).generate(step).decode()  # noqa: S303  # RFC 6238 uses HMAC-SHA-1


def find_step(key: str, code: str, now: float, tolerance: int = 1) -> int | None:
    """Return the time step in which ``code`` is valid, if it is at most ``tolerance`` steps away from ``now``."""
    current = time_step(now)
    steps = range(current + tolerance, max(0, current - tolerance) - 1, -1)
    return next((step for step in steps if hmac.compare_digest(generate_code(key, step).encode(), code.encode())), None)


def provisioning_uri(key: str, user_name: str, host: str) -> str:
    """Return the URI for an app. It includes the host, because an app may replace an entry that has the same label."""
    account = (f"{user_name} ({host})" if host else user_name).replace(":", " ")  # A colon ends the issuer.
    return f"otpauth://totp/hasys:{quote(account, safe='')}?{urlencode({'secret': key, 'issuer': 'hasys'})}"


def qr_code(uri: str) -> str:
    """Return the QR code of ``uri`` as the data URI of an image, or "" if the library is not installed."""
    return segno.make_qr(uri, error="M").svg_data_uri(light="white", omitsize=True) if segno else ""
