"""Check that Korean text uses the terms of the glossary and none of their retired variants."""

from __future__ import annotations

import re

import pytest

from tests import ROOT

KOREAN_SOURCES = (
    "hasys/locale/ko.po",
    "hasys/modules/library/**/module.yaml",
    "web/src/i18n/ko/*.json",
    "web/src/i18n/schema.ko.json",
    "docs/ko/*.md",
)
RETIRED_VARIANTS = {
    "가상 ?IP|가상 주소": "대표 IP",
    "복제본|레플리카": "사본, or 클론 for a clone",
    "프로필": "프로파일",
    "시간 프로파일": "타이밍 프로파일",
    "폴더|디렉토리": "디렉터리",
    "멤버": "구성원",
    "장애 조치|페일오버": "장애 절체",
    "임대": "리스",
    "감시자": "가드",
    "펜스": "차단",
    r"(?<!\()펜싱": "차단",
    r"(?<!\()쿼럼|정족수": "과반수",
}
"""Maps a pattern to the term to use instead. Two loanwords may follow the term in parentheses, as in 과반수(쿼럼)."""


@pytest.mark.parametrize("source", KOREAN_SOURCES)
def test_korean_text_has_no_retired_variant(source: str) -> None:
    files = sorted(ROOT.glob(source))
    assert files
    assert [
        f"{file.relative_to(ROOT)}:{number}: replace {match[0]} with {term}"
        for file in files
        for number, line in enumerate(file.read_text("utf-8").splitlines(), 1)
        for variant, term in RETIRED_VARIANTS.items()
        if (match := re.search(variant, line))
    ] == []
