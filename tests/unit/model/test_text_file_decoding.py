"""Tests for decoding text files saved by users. An ambiguous encoding is rejected rather than guessed."""

import pytest

from hasys.model.errors import Refused
from hasys.model.text_file_decoding import decode
from tests.support.messages import english, pattern

TEXT = "# ＨＡ 하트비트 간격(초) → 1\nname: 웹\n"


@pytest.mark.parametrize(
    "codec", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32", "cp949", "euc-kr"]
)
@pytest.mark.parametrize("newline", ["\n", "\r\n", "\r"])
def test_text_is_decoded_identically_for_every_encoding_and_line_ending(codec: str, newline: str) -> None:
    warnings: list[str] = []
    text = "kind: Group\nspec: {nodes: []}\n" + TEXT
    assert decode("f", text.replace("\n", newline).encode(codec), warnings.append) == text
    assert warnings == (
        [english("encoding.inferred_korean", path="f", encoding="CP949")] if codec in ("cp949", "euc-kr") else []
    )


def test_byte_order_marks_of_concatenated_files_are_removed() -> None:
    content = "\ufeffa=1\n".encode()
    assert decode("f", content + content) == "a=1\na=1\n"


@pytest.mark.parametrize(
    ("codec", "text"),
    [
        ("gbk", "配置 主机"), ("shift_jis", "ウェブ サーバー"), ("big5", "設定檔案"), ("cp1251", "группа"),
        ("cp1252", "# für"), ("cp1252", "# Änderung"), ("cp1252", "configuração"), ("cp1252", "año"),
    ],
)  # fmt: skip
def test_ambiguous_code_page_is_refused_with_line_cause_and_fix(codec: str, text: str) -> None:
    with pytest.raises(Refused, match="^" + pattern("encoding.unknown", path="f", line=2)):
        decode("f", b"a: b\n" + text.encode(codec))


def test_truncated_utf16_and_binary_files_are_reported() -> None:
    with pytest.raises(Refused, match=pattern("encoding.damaged", path="f", encoding="UTF-16")):
        decode("f", "ab".encode("utf-16")[:-1])
    with pytest.raises(Refused, match=pattern("encoding.not_text", path="f")):
        decode("f", b"PK\3\4\0\0\xff\xfe")
