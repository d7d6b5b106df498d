"""The channel for SMS gateways and other HTTP APIs.

A template has no logic. Each ``{{name}}`` is replaced once, and its value is escaped for the place where it stands, so
the text of an event cannot change the structure of a request.
"""

import html
import json
import re
import string
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from http.client import HTTPResponse
from urllib.parse import quote, quote_plus

from hasys.manager.notifications.channels.common import TIMEOUT_SECONDS, SendError
from hasys.manager.notifications.channels.http_authentication import SCHEMES, authentication_headers, basic_credentials
from hasys.manager.notifications.channels.http_request import check_url, send_request
from hasys.manager.notifications.channels.placeholders import KOREAN_CODEC, fit_text, message_values
from hasys.manager.notifications.channels.recipients import check_recipients, send_to_each
from hasys.manager.notifications.message_format import Message, MessageFormatter
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.output_decoding import decode_output

_MEDIA_TYPES = {
    "json": "application/json",
    "form": "application/x-www-form-urlencoded",
    "xml": "text/xml",
    "text": "text/plain",
}
_CODECS = {"utf-8": "utf-8", "euc-kr": KOREAN_CODEC}
_CHOICES = {
    "method": ("GET", "POST", "PUT"),
    "format": tuple(_MEDIA_TYPES),
    "charset": tuple(_CODECS),
    "authentication": SCHEMES,
}
_PLACEHOLDER = re.compile(r"\{\{([^{}]*)\}\}")
_NAME_AND_LIMIT = re.compile(r"([a-z]+)(?::([1-9][0-9]{0,5}))?")
_BARE_PERCENT_SIGN = re.compile(r"%(?![0-9A-Fa-f]{2})")
_FORBIDDEN_IN_XML = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\ufffe\uffff]")
"""XML 1.0 cannot represent these characters, even as references. The colors in a program's output contain one."""
_HEADER = re.compile(r"([A-Za-z0-9_-]+):(.*)")
_CREDENTIAL_HEADER = re.compile(r"authorization|secret|token|password", re.IGNORECASE)
_MAX_TEMPLATE_LENGTH, _MAX_VALUE_BYTES, _MAX_RESPONSE_BYTES = 4000, 1 << 20, 1 << 16


def send(contact: pb.Contact, message: Message) -> str:
    return send_to_each(contact.http.recipients, message, partial(_send_to, contact, message))


def _send_to(contact: pb.Contact, message: Message, recipient: str) -> str:
    template, content = contact.http, ""
    request = _Request(contact, message, recipient)

    def read(response: HTTPResponse) -> str:
        nonlocal content
        content = _redact(template, _read_body(response, template.charset))
        return content

    summary = send_request(
        template.method,
        request.url(),
        contact.authority,
        request.body(),
        request.headers(),
        read=read,
        redact=partial(_redact, template),
    )
    # Most gateways report a wrong key or an empty balance with the status 200.
    if _join_words(template.success) not in _join_words(content):
        raise SendError(
            msg(
                "delivery.success_text_missing",
                "the response does not contain {expected}: {output}",
                expected=template.success,
                output=summary,
            )
        )
    return summary


def check_template(contact: pb.Contact) -> None:
    """Raise ``Refused`` unless the template yields a valid request."""
    template = contact.http
    for field, choices in _CHOICES.items():
        if getattr(template, field) not in choices:
            names = ", ".join(filter(None, choices))
            raise Refused(msg("contact.choice_invalid", t"{field}: must be one of {names}"))
    check_recipients(template.recipients)
    texts = "\n".join((template.url, template.headers, template.body))
    if len(texts) > _MAX_TEMPLATE_LENGTH:
        raise Refused(
            msg(
                "contact.template_too_long",
                "the request must be at most {limit} characters",
                limit=_MAX_TEMPLATE_LENGTH,
            )
        )
    if re.match(r"([^/]*//)?[^/?]*\{", template.url):
        raise Refused(msg("contact.placeholder_in_host", "url: a placeholder can stand only after the host"))
    if template.method == "GET" and template.body.strip():
        raise Refused(msg("contact.body_with_get", "body: GET has no body; put the values into the URL, or use POST"))
    request = _Request(contact, MessageFormatter(contact).test_message("0", 0.0), next(iter(template.recipients), ""))
    used = {placeholder.strip().partition(":")[0] for placeholder in _PLACEHOLDER.findall(texts)}
    used.update(("user", "secret") if template.authentication else ())
    for name in ("recipient", "sender", "user", "secret"):
        if name in used and not request.values[name]:
            raise Refused(msg("contact.value_required", "{field}: required, because the request uses it", field=name))
    if template.recipients and "recipient" not in used:
        raise Refused(
            msg(
                "contact.recipient_unused",
                "recipients: put {placeholder} into the URL or the body",
                placeholder="{{recipient}}",
            )
        )
    check_url(request.url())
    request.headers()
    body = request.body()
    if body and template.format == "json":
        try:
            json.loads(body.decode(_CODECS[template.charset]))
        except json.JSONDecodeError as error:
            raise Refused(
                msg(
                    "contact.body_not_json",
                    "body: line {line} is not valid JSON; each placeholder must stand inside quotation marks",
                    line=error.lineno,
                )
            ) from None
        except RecursionError:
            raise Refused(
                msg("contact.body_too_deep", "body: the JSON is nested too deeply; check its brackets")
            ) from None


class _Request:
    """The request for one recipient. The methods raise ``Refused`` if the template is invalid."""

    def __init__(self, contact: pb.Contact, message: Message, recipient: str) -> None:
        self._template = template = contact.http
        self._codec = _CODECS[template.charset]
        self._quote = partial(quote, safe="", encoding=self._codec, errors="replace")
        settings = {"sender": template.sender, "user": template.user, "secret": template.secret.value}
        self.values: Mapping[str, str] = {**message_values(contact, message), **settings, "recipient": recipient}

    def url(self) -> str:
        return self._fill(self._template.url, self._quote, partial(self._quote_literal, safe=string.punctuation))

    def body(self) -> bytes:
        text = self._template.body.strip()
        match self._template.format:
            case "json":
                text = self._fill(text, lambda value: json.dumps(value, ensure_ascii=False)[1:-1])
            case "form":
                pairs = "&".join(filter(None, map(str.strip, text.splitlines())))
                text = self._fill(pairs, self._quote, partial(self._quote_literal, safe="=&%"))
            case "xml":
                text = self._fill(text, lambda value: html.escape(_FORBIDDEN_IN_XML.sub("?", value)))
            case _:
                text = self._fill(text, str)
        return text.encode(self._codec, "replace")

    def headers(self) -> dict[str, str]:
        template = self._template
        headers = {name: self._fill(value, str) for name, value in _parse_headers(template.headers)}
        if template.body.strip() and "content-type" not in map(str.lower, headers):
            headers["Content-Type"] = f"{_MEDIA_TYPES[template.format]}; charset={template.charset}"
        headers |= authentication_headers(template, self.url(), time.time())
        # http.client encodes a header as Latin-1.
        return {
            name: " ".join(value.split()).encode(self._codec, "replace").decode("latin-1")
            for name, value in headers.items()
        }

    def _quote_literal(self, text: str, safe: str) -> str:
        return self._quote(_BARE_PERCENT_SIGN.sub("%25", text), safe=safe)

    def _fill(self, text: str, escape_value: Callable[[str], str], escape_literal: Callable[[str], str] = str) -> str:
        parts = enumerate(_PLACEHOLDER.split(text))
        return "".join(
            escape_value(self._value(part.strip())) if index % 2 else escape_literal(part) for index, part in parts
        )

    def _value(self, placeholder: str) -> str:
        match = _NAME_AND_LIMIT.fullmatch(placeholder)
        if match is None or match[1] not in self.values:
            raise Refused(
                msg(
                    "contact.placeholder_unknown",
                    "{name!r} is not a placeholder; use one of {names}",
                    name=placeholder[:40],
                    names=", ".join(self.values),
                )
            )
        if match[1] == "secret":  # A part of it would not be recognized in the response.
            return self.values["secret"]
        return fit_text(self.values[match[1]], self._codec, int(match[2] or _MAX_VALUE_BYTES))


def _parse_headers(text: str) -> Iterator[tuple[str, str]]:
    for number, line in enumerate(map(str.strip, text.splitlines()), 1):
        if not line:
            continue
        match = _HEADER.fullmatch(line)
        if match is None or match[1].lower() in ("content-length", "transfer-encoding"):
            raise Refused(
                msg(
                    "contact.header_invalid",
                    "headers: line {line} must have the form Name: value, and must not set the length of the body",
                    line=number,
                )
            )
        if _CREDENTIAL_HEADER.search(match[1]) and not _PLACEHOLDER.search(match[2]):
            raise Refused(
                msg(
                    "contact.header_has_secret",
                    "headers: {name} would be stored unencrypted; enter the key as the secret, and write {placeholder}",
                    name=match[1],
                    placeholder="{{secret}}",
                )
            )
        yield match[1], match[2]


def _read_body(response: HTTPResponse, charset: str) -> str:
    data, deadline = b"", time.monotonic() + TIMEOUT_SECONDS
    while len(data) < _MAX_RESPONSE_BYTES and time.monotonic() < deadline and (chunk := response.read1(4096)):
        data += chunk
    text = decode_output(data)
    if response.headers.get_content_charset(charset) == "euc-kr":  # A short word can also be valid UTF-8.
        with suppress(UnicodeDecodeError):
            text = data.decode(KOREAN_CODEC)
    with suppress(ValueError, RecursionError):  # Gateways send their Korean error messages as \u escapes.
        text = json.dumps(json.loads(text), ensure_ascii=False).encode(errors="replace").decode()
    return text


def _redact(template: pb.HttpTemplate, text: str) -> str:
    """Remove the secret, in each form in which a server may repeat it."""
    if not (secret := template.secret.value):
        return text
    encoded = secret.encode(_CODECS[template.charset], "replace")
    forms = {secret, quote(encoded, safe=""), quote_plus(encoded), html.escape(secret), basic_credentials(template)}
    forms |= {json.dumps(secret, ensure_ascii=only_ascii)[1:-1] for only_ascii in (True, False)}
    return re.sub("|".join(map(re.escape, sorted(forms, key=len, reverse=True))), "***", text)


def _join_words(text: str) -> str:
    """Normalize text so that ``code:1`` is found in ``"code": "1"``, but not in ``code:10`` or ``code:-1``."""
    return " " + "".join(f"{word} " for word in re.findall(r"""-?\w+|[^\s"']""", text))
