"""Text without a code is translated however many lines or list items it has."""

import pytest

from hasys.util.i18n_english_text_matching import TemplateMatcher


@pytest.mark.parametrize("separator", ["\n", "; ", ": ", ", "])
def test_text_with_many_parts_does_not_exhaust_the_stack(separator: str) -> None:
    matcher = TemplateMatcher({"node {node} is lost": "{node} 노드 유실"})
    english = separator.join(f"node n{number} is lost" for number in range(1000))
    assert matcher.translate(english) == separator.join(f"n{number} 노드 유실" for number in range(1000))
    unknown = separator.join(map(str, range(1000)))
    assert matcher.translate_output(unknown) == unknown
