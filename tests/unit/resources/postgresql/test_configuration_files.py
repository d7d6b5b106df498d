"""Test the parsing, merging and encryption of shared PostgreSQL configuration files."""

from pathlib import Path

import pytest

from hasys.model.unsafe_postgresql_settings import find_warnings
from hasys.resources.postgresql.configuration import merging
from hasys.resources.postgresql.configuration.file_set import (
    AUTO,
    HBA,
    IDENT,
    MAIN,
    ConfigFile,
    FileKind,
    FileSet,
    Layout,
    MemorySource,
    collect,
)
from hasys.resources.postgresql.configuration.publication import MAX_ANCESTORS, Publication
from hasys.resources.postgresql.configuration.syntax import (
    Assignment,
    find_rule_includes,
    format_assignment,
    last_values,
    parse_assignment,
)
from tests.support.messages import has_message

ETC = Path("/etc/pg")
LAYOUT = Layout(
    {MAIN: ETC / MAIN, AUTO: Path("/data") / AUTO, HBA: ETC / HBA, IDENT: ETC / IDENT}, (ETC / "conf.d/zz-hasys.conf",)
)


def file_set(texts: dict[str, str]) -> FileSet:
    kinds = {HBA: FileKind.HBA, IDENT: FileKind.IDENT, "admins": FileKind.HBA}
    files = {name: ConfigFile(kinds.get(name, FileKind.SETTINGS), text) for name, text in texts.items()}
    return collect(LAYOUT, MemorySource(files))


def merged(primary: dict[str, str], own: dict[str, str], masked: tuple[str, ...] = ()) -> merging.MergeResult:
    return merging.merge(LAYOUT, file_set(primary).files, file_set(own), masked)


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("Work_Mem 4MB", Assignment("work_mem", "4MB")),
        ("  a.b='x # y'  # z\r", Assignment("a.b", "x # y")),
        (r"search_path = 'it''s \'\101\''", Assignment("search_path", "it's 'A'")),
        ("archive_command = ''", Assignment("archive_command", "")),
        ("#work_mem = 4MB", None),
        ("work_mem = 4 MB", None),
        ("work_mem =", None),
    ],
)
def test_lines_are_parsed_as_postgresql_parses_them(line, expected):
    assert parse_assignment(line) == expected


def test_a_value_cannot_add_a_second_line():
    value = "x'\nfsync = off\\"
    line = format_assignment("a.b", value)
    assert "\n" not in line
    assert parse_assignment(line) == Assignment("a.b", value)


def test_access_rules_refer_to_files_by_directives_and_by_an_at_sign():
    assert find_rule_includes('host all a,@admins all md5 ldapbinddn="x@y" # @no') == [Assignment("include", "admins")]
    assert find_rule_includes('include_dir "my rules"') == [Assignment("include_dir", "my rules")]
    assert find_rule_includes('host all "@role" all md5') == []


def test_includes_are_expanded_in_order_and_only_within_the_directory():
    result = file_set(
        {
            MAIN: "a = 1\ninclude_dir 'conf.d'\ninclude = '../shared.conf'\ninclude '/etc/pg/last.conf'",
            "conf.d/20.conf": "a = 3",
            "conf.d/10.conf": "a = 2\ninclude '../postgresql.conf'",
            "conf.d/zz-hasys.conf": "fsync = on",
            "conf.d/notes.txt": "",
            "last.conf": "a = 4",
            HBA: "local all @admins peer",
            "admins": "ann",
        }
    )
    assert list(result.files) == [MAIN, "conf.d/10.conf", "conf.d/20.conf", "last.conf", HBA, "admins"]
    assert [line for line in result.lines if line.startswith("a")] == ["a = 1", "a = 2", "a = 3", "a = 4"]
    assert result.external == [Path("/etc/shared.conf")]
    assert f"include = '{ETC / MAIN}'" in result.lines, "PostgreSQL must get to report the recursion"


def test_a_node_keeps_its_paths_addresses_and_certificate():
    primary = {MAIN: "data_directory = '/a'\nlisten_addresses = '192.0.2.1'\nssl_cert_file = 'n1.crt'\nwork_mem = 9MB"}
    own = {MAIN: "port = 5433\nwork_mem = 1MB\nlisten_addresses = '192.0.2.2'  # mine\ndata_directory = '/b'"}
    assert merged(primary, own).file_set.files[MAIN].text == (
        "port = 5433\ndata_directory = '/b'\nlisten_addresses = '192.0.2.2'  # mine\nwork_mem = 9MB\n"
    )


@pytest.mark.parametrize(("own", "expected"), [("localhost", "*"), ("192.0.2.2", "192.0.2.2")])
def test_a_wildcard_address_is_shared_but_does_not_replace_a_particular_one(own, expected):
    primary = {MAIN: "include_dir 'conf.d'", "conf.d/net.conf": "listen_addresses = '*'"}
    result = merged(primary, {MAIN: f"listen_addresses = '{own}'"})
    assert last_values(result.file_set.lines) == {"listen_addresses": expected}


def test_files_that_the_primary_lacks_are_removed_except_for_the_settings_of_the_node():
    own = {
        MAIN: "include 'paths.conf'\ninclude_dir 'conf.d'",
        "paths.conf": "data_directory = '/b'",
        "conf.d/old.conf": "work_mem = 1MB",
        "conf.d/tls.conf": "ssl = on\nwork_mem = 2MB",
    }
    result = merged({MAIN: "include_dir 'conf.d'"}, own)
    assert result.removed == ["conf.d/old.conf"]
    assert last_values(result.file_set.lines) == {"data_directory": "/b", "ssl": "on"}
    again = merging.merge(LAYOUT, file_set({MAIN: "include_dir 'conf.d'"}).files, result.file_set, ())
    assert last_values(again.file_set.lines) == last_values(result.file_set.lines)
    assert merging.shared_content(again.file_set.files) == {MAIN: ["include_dir 'conf.d'"]}


def test_masked_settings_stay_out_of_the_file_of_alter_system():
    result = merged({MAIN: "a = 1", AUTO: "shared_buffers = '64GB'\nwork_mem = '9MB'"}, {MAIN: ""}, ("shared_buffers",))
    assert result.file_set.auto_lines == ["work_mem = '9MB'"]


def test_only_content_that_the_primary_never_had_is_unique():
    old = file_set({MAIN: "port = 1\na = 1", HBA: "old", AUTO: "b = 1\nc = 2"}).files
    new = file_set({MAIN: "port = 1\na = 2", HBA: "new", AUTO: ""}).files
    own = file_set({MAIN: "a = 1\n\nport = 2", HBA: "mine", AUTO: "# header\nc = '2'\nb = '1'"}).files
    assert merging.find_unique_files(own, new, old, ()) == [HBA]
    assert merging.find_unique_files(own, new, {}, ()) == [MAIN, HBA, AUTO]


def test_a_change_is_described_without_values():
    before = file_set({MAIN: "a = 1\nb = 1", HBA: "old"}).files
    after = file_set({MAIN: "a = 1", AUTO: "c = 'secret'", HBA: "new"}).files
    assert merging.describe_changes(LAYOUT, before, after) == ["b", "c", HBA]


def test_a_publication_can_be_read_only_with_the_password_and_keeps_any_encoding():
    files = file_set({MAIN: "# 설정".encode("cp949").decode("utf-8", "surrogateescape")}).files
    publication = Publication.create("n1", files, None)
    text = publication.encrypt("right")
    assert Publication.decrypt(text, "right") == publication
    assert [Publication.decrypt(other, "wrong") for other in (text, "", "not base64", "AAAA")] == [None] * 4


def test_a_publication_includes_a_bounded_number_of_ancestors():
    chain = [Publication.create("n1", {}, None)]
    for _ in range(MAX_ANCESTORS + 1):
        chain.append(Publication.create("n1", {}, chain[-1]))
    assert chain[-1].includes(chain[1])
    assert not chain[-1].includes(chain[0])
    assert not chain[1].includes(chain[2])


@pytest.mark.parametrize(
    ("values", "code"),
    [
        ({"synchronous_commit": "OFF"}, "commit_unsafe"),
        ({"synchronous_commit": "local"}, "commit_unsafe"),
        ({"synchronous_commit": "remote_write"}, "commit_remote_write"),
        ({"zero_damaged_pages": "on"}, "ignores_damage"),
        ({"recovery_min_apply_delay": "1h"}, "apply_delay"),
    ],
)
def test_unsafe_settings_cause_a_warning(values, code):
    (warning,) = find_warnings(values, ())
    assert has_message(warning, f"postgresql_config.{code}")


def test_safe_settings_cause_no_warning():
    values = {"synchronous_commit": "remote_apply", "data_sync_retry": "off", "recovery_min_apply_delay": "0ms"}
    assert list(find_warnings(values, ())) == []
