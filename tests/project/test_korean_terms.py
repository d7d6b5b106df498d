"""Check that Korean text uses the terms of the glossary and none of their retired variants."""

import re

import pytest
from babel.messages.pofile import read_po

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
    "복제본|복사본|레플리카": "사본, or 클론 for a clone",
    r"(?<!\w)주 서버|프라이머리": "주 사본",
    "대기 서버|스탠바이": "보조 사본 for a replica, or 대기 노드 for a node",
    "운영 서버|활성 노드|액티브": "운영 노드",
    "위트니스|증인|감시 서버": "감시 노드",
    "스위치오버|계획 절체|계획된 (절체|이동)|수동 전환": "수동 절체",
    "페일백": "자동 복귀",
    "드레인": "점검 모드",
    "유지 보수": "유지보수",
    "롤링": "순차 실행",
    "태스크": "작업",
    "결재": "승인",
    "(?<!네트워크)매니저|웹 관리자": "웹 관리 서버",
    "패스워드": "비밀번호",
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


SERVER_SOFTWARE = re.compile(
    r"(관리|메일|웹|네임|백엔드|파일|가입|디렉터리|데이터베이스|인증|로그|백업|프록시|[A-Za-z0-9]\)?) 서버"
)
"""Matches the names of server software, which are the only correct uses of 서버."""
ADVICE = "write 노드 for a node, 장비 for another machine, or name the software, as in 메일 서버"
MESSAGES_ABOUT_OTHER_SERVERS = re.compile(
    r"(advice\.|event\.)?Server[A-Z]|(arbiter_\w+|contact|delivery|dns_name|etcd_\w+|keepalived|ldap|load_balancer|netbios|oidc)\."
    r"|doctor\.check_etcd|init_prompt\.arbiter|join_client\.|postgresql\.(connections_failing|not_installed)|validation\.server_"
)
"""Matches the codes of messages whose subject is server software, such as DNS, so that 서버 alone is clear."""


def uses_server_for_node(text: str) -> bool:
    return "서버" in SERVER_SOFTWARE.sub("", text)


def test_page_has_one_term_for_a_node() -> None:
    assert [
        f"{file.relative_to(ROOT)}:{number}: {ADVICE}"
        for file in sorted(ROOT.glob("web/src/i18n/ko/*.json"))
        for number, line in enumerate(file.read_text("utf-8").splitlines(), 1)
        if uses_server_for_node(line)
    ] == []


def test_messages_have_one_term_for_a_node() -> None:
    with (ROOT / "hasys/locale/ko.po").open("rb") as file:
        catalog = read_po(file)
    assert [
        f"ko.po:{message.lineno}: {ADVICE}"
        for message in catalog
        if not MESSAGES_ABOUT_OTHER_SERVERS.match(message.context or str(message.id))
        and uses_server_for_node(str(message.string))
    ] == []
