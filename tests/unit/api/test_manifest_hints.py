"""Test that the corrections suggested in manifest errors are valid when they are copied verbatim."""

import pytest
import yaml

from hasys.api.schema.manifest_hints import did_you_mean_suffix, suggest_yaml_list
from hasys.api.schema.string_formats import check_label, check_service_unit
from tests.support.messages import ends_with_message, english, has_message


@pytest.mark.parametrize(
    ("text", "argv"),
    [
        ("python3 -m http.server 8080", ["python3", "-m", "http.server", "8080"]),
        ("/usr/bin/x --name 'a b' 7", ["/usr/bin/x", "--name", "a b", "7"]),
        ("cd /srv && ./run > log", ["sh", "-c", "cd /srv && ./run > log"]),
        ('echo "it', ["sh", "-c", 'echo "it']),
        ("서버 시작", ["서버", "시작"]),
    ],
)
def test_command_string_is_suggested_as_argv_list(text: str, argv: list[str]) -> None:
    assert yaml.safe_load(suggest_yaml_list(text, "command")) == argv


def test_string_of_names_is_suggested_as_list() -> None:
    assert suggest_yaml_list("web-ip", "after") == "[web-ip]"
    assert suggest_yaml_list("web-ip, data", "after") == "[web-ip, data]"


def test_field_names_from_other_tools_and_typos_get_suggestions() -> None:
    assert did_you_mean_suffix("namespace", ["name", "group"]) == english("manifest.suggestion", name="'group'")
    assert did_you_mean_suffix("namespace", ["name"]) == english("manifest.suggestion", name="'name'")
    assert did_you_mean_suffix("afer", ["after", "run"]) == english("manifest.suggestion", name="'after'")


def test_nearly_valid_name_gets_corrected_suggestion() -> None:
    assert ends_with_message(check_label("Web_App"), "format.label_suggestion", suggestion="web-app")
    assert ends_with_message(check_label("웹"), "format.dns_label", hint="")
    assert ends_with_message(check_service_unit("nginx"), "format.service_suffix", name="nginx")
    assert has_message(check_service_unit("nginx.socket/"), "format.service")
