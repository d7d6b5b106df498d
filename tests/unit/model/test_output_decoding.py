"""Test that the output of a program is readable in any mixture of encodings."""

import pytest

from hasys.model.output_decoding import decode_output


@pytest.mark.parametrize(
    ("data", "text"),
    [
        ("허가 거부\r\n".encode(), "허가 거부\r\n"),
        ("첫 치 오류: 허가 거부".encode("euc_kr"), "첫 치 오류: 허가 거부"),
        ("café\n".encode() + "허가 거부".encode("euc_kr"), "café\n허가 거부"),
        ("cp: /srv/자료: ".encode() + "허가 거부".encode("euc_kr"), "cp: /srv/자료: 허가 거부"),
        ("허가 거부".encode()[:-1], "허가 거\ufffd"),
        ("Größe".encode("latin-1"), "Gr\ufffd\ufffde"),
    ],
)
def test_output_is_readable(data: bytes, text: str) -> None:
    assert decode_output(data) == text
