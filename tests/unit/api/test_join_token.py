"""Tests for join tokens, which users read from one screen and type into another."""

import pytest

from hasys.api.join.token import ALPHABET, JOIN_PORT, JoinToken, create_token, parse_token
from hasys.model.errors import ConfigRefused
from tests.proofs import proves
from tests.support.messages import pattern

SECRET = "KX94TB2MRWQ06SEDN"
TOKENS = [
    JoinToken(address, port, SECRET) for address in ("192.0.2.11", "fd00::1") for port in (JOIN_PORT, 7500, 65535)
]


@pytest.mark.parametrize("token", TOKENS, ids=lambda token: f"{token.address}-{token.port}")
def test_token_parses_regardless_of_case_spaces_and_hyphens(token: JoinToken) -> None:
    text = str(token)
    port = "" if token.port == JOIN_PORT else f"{token.port}-"
    assert text.startswith(f"{token.address}-{port}")
    assert len(f"hasys join {text}") <= 60
    bare = text[len(token.address) :].replace("-", "")
    for typed in (text.lower(), text.upper(), f" {text} ", f"{token.address}-{bare}"):
        assert parse_token(typed) == token


def test_letters_resembling_digits_are_parsed_as_digits() -> None:
    secret = "0101010101" + "A" * 7
    text = str(JoinToken("10.0.0.2", JOIN_PORT, secret))
    address, _, code = text.partition("-")
    assert parse_token(f"{address}-{code.replace('0', 'O').replace('1', 'l')}").secret == secret
    assert not set("ILOU") & set(ALPHABET)


def test_secret_is_unique_and_has_more_than_80_bits() -> None:
    generated = {create_token("10.0.0.2").secret for _ in range(100)}
    assert len(generated) == 100
    assert {len(secret) * 5 for secret in generated} == {85}


@proves("T41")
def test_any_single_typo_is_detected_without_echoing_secret() -> None:
    token = TOKENS[0]
    text, messages = str(token), set()
    wrong = {text[:index] + char + text[index + 1 :] for index in range(len(text)) for char in ALPHABET} - {text}
    for typed in wrong:
        with pytest.raises(ConfigRefused) as refused:
            parse_token(typed)
        messages.add(str(refused.value))
    assert len(wrong) > 900
    assert not [line for line in messages if SECRET[:5] in line]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", pattern("join_token.no_address")),
        ("7F3KQ-M2PXA-9WTRD-HB4NC", pattern("join_token.no_address")),
        ("192.0.2.11", pattern("join_token.too_short", count=20)),
        ("192.0.2.11-7F3KQ-M2PXA-9WTRD-HB4N", pattern("join_token.too_short", count=1)),
        ("192.0.2.11-7F3KQ-M2PXA-9WTRD-HB4NC-7F3KQ", pattern("join_token.too_long")),
        ("192.0.2.11-7F3KQ-M2PXA-9WTRD-HB4NC", pattern("join_token.mistyped")),
    ],
    ids=["empty", "no-address", "no-secret", "too-short", "too-long", "mistyped"],
)
def test_malformed_token_is_reported_in_one_line(text: str, message: str) -> None:
    with pytest.raises(ConfigRefused, match=message) as refused:
        parse_token(text)
    assert "\n" not in str(refused.value)
