"""The headers with which a gateway authenticates a request. A template cannot compute them."""

import base64
import hmac
import secrets
from datetime import UTC, datetime
from urllib.parse import urlsplit

from hasys.manager.v1 import manager_pb2 as pb

SCHEMES = ("", "basic", "ncloud", "solapi")


def basic_credentials(template: pb.HttpTemplate) -> str:
    return base64.b64encode(f"{template.user}:{template.secret.value}".encode()).decode()


def authentication_headers(template: pb.HttpTemplate, url: str, now: float) -> dict[str, str]:
    key = template.secret.value.encode()
    match template.authentication:
        case "basic":
            return {"Authorization": f"Basic {basic_credentials(template)}"}
        case "ncloud":
            target, timestamp = urlsplit(url)._replace(scheme="", netloc="").geturl(), str(int(now * 1000))
            digest = hmac.digest(key, f"{template.method} {target}\n{timestamp}\n{template.user}".encode(), "sha256")
            return {
                "x-ncp-apigw-timestamp": timestamp,
                "x-ncp-iam-access-key": template.user,
                "x-ncp-apigw-signature-v2": base64.b64encode(digest).decode(),
            }
        case "solapi":
            date, salt = f"{datetime.fromtimestamp(now, UTC):%Y-%m-%dT%H:%M:%SZ}", secrets.token_hex(16)
            signature = hmac.digest(key, f"{date}{salt}".encode(), "sha256").hex()
            return {
                "Authorization": f"HMAC-SHA256 apiKey={template.user}, date={date}, salt={salt}, signature={signature}"
            }
    return {}
