"""Parse YAML manifests into objects.

All errors are reported at once, each with its file, line and field, and no partial result is returned.

The protobuf schema defines the syntax. Field names are in lowerCamelCase, durations have units, enum values are written
by name, and a message with a ``shorthand`` option may be written as a scalar or a mapping.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from hasys.api.schema import field_rules, yaml_tree
from hasys.api.schema.errors import Fault
from hasys.api.schema.kinds import API_VERSION, KINDS, Kind, Ref, ref_of, wrap
from hasys.api.schema.manifest_hints import did_you_mean_suffix, suggest_yaml_list
from hasys.api.schema.protobuf_time_conversion import parse_duration
from hasys.api.schema.render import to_json, to_yaml
from hasys.api.schema.validation import check_object
from hasys.api.schema.yaml_tree import Scalar, YamlList, YamlMapping, YamlSyntaxError, YamlValue, scalar_type
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import Refused
from hasys.model.log_format import escape_to_one_line
from hasys.model.terms import standard_path, standard_term
from hasys.v1 import objects_pb2 as pb

__all__ = ["InvalidManifest", "ManifestFault", "Manifests", "load", "parse_field", "to_json", "to_yaml"]

MAX_FAULTS = 100
"""The number of faults after which parsing stops."""

_INTEGER = re.compile(r"[-+]?\d+", re.ASCII)
_RANGES = {
    FieldDescriptor.TYPE_INT32: (-(2**31), 2**31 - 1),
    FieldDescriptor.TYPE_UINT32: (0, 2**32 - 1),
    FieldDescriptor.TYPE_INT64: (-(2**63), 2**63 - 1),
    FieldDescriptor.TYPE_UINT64: (0, 2**64 - 1),
}
_OUTPUT_ONLY_METADATA = ("uid", "generation", "created", "deleting")
"""The metadata fields that are printed, but ignored when a manifest is read back."""


@dataclass(frozen=True, slots=True)
class ManifestFault:
    """One error in a manifest."""

    file: str
    line: int
    ref: Ref
    """The object, as far as the manifest identifies it."""
    field: str
    message: str
    has_api_names: bool = False
    """Whether the manifest spells a field as the API does. The fault is then shown in that spelling too."""

    def __str__(self) -> str:
        path = self.field if self.has_api_names else standard_path(self.field)
        return escape_to_one_line(concat(self.file, f":{self.line}: ", f"{path}: " if path else "", self.message))


class InvalidManifest(Refused):
    """The input is not a valid manifest. ``faults`` lists the errors in source order."""

    def __init__(self, faults: Sequence[ManifestFault]) -> None:
        more = (
            [msg("validation.more_faults", "... and {count} more", count=len(faults) - MAX_FAULTS)]
            if len(faults) > MAX_FAULTS
            else []
        )
        super().__init__(join_texts("\n", [*map(str, faults[:MAX_FAULTS]), *more]))
        self.faults = tuple(faults[:MAX_FAULTS])


@dataclass(frozen=True, slots=True)
class _SourceLocation:
    """The source location of an object: its file, its first line and the line of each field."""

    file: str
    line: int
    lines: dict[str, int]
    has_api_names: bool

    def line_of(self, path: str) -> int:
        """Return the line of a field, or of the closest enclosing field."""
        while path:
            if path in self.lines:
                return self.lines[path]
            path = path[: max(path.rfind("."), path.rfind("["), 0)]
        return self.line


@dataclass(slots=True)
class Manifests:
    """The parsed objects, in source order."""

    objects: list[pb.Object] = field(default_factory=list)
    _origins: dict[Ref, _SourceLocation] = field(default_factory=dict)

    def format_fault(self, fault: Fault) -> str:
        """Format a fault that the server reported as ``FILE:LINE: field: message``."""
        origin = self._origins.get(fault.ref)
        if origin is None:
            return str(fault)
        path = fault.field if origin.has_api_names else standard_path(fault.field)
        detail = concat(path, ": ", fault.message) if path else fault.message
        return escape_to_one_line(concat(origin.file, ":", origin.line_of(fault.field), ": ", detail))


def load(sources: Sequence[tuple[str, str]], *, names_only: bool = False) -> Manifests:
    """Parse pairs of file name and text.

    Raise :class:`InvalidManifest` on errors, and ``Refused`` if there is no object. With ``names_only``, which is meant
    for deletions, apply the schema rules only to the metadata of each object.
    """
    manifests = Manifests()
    faults: list[ManifestFault] = []
    for file, text in sources:
        reader = _Parser(file, names_only=names_only)
        for obj, origin in reader.parse_objects(text):
            ref = ref_of(obj)
            earlier = manifests._origins.get(ref)
            if earlier is not None and ref.name:
                message = msg(
                    "manifest.duplicate_object",
                    t"{ref} is already defined at {earlier.file}:{earlier.line}: remove one definition",
                )
                reader.add_fault(origin.line_of("metadata.name"), "metadata.name", message)
                continue
            manifests.objects.append(obj)
            manifests._origins[ref] = origin
        faults += sorted(reader.faults, key=lambda fault: fault.line)
        if len(faults) >= MAX_FAULTS:
            break
    if faults:
        raise InvalidManifest(faults)
    if not manifests.objects:
        raise Refused(
            msg(
                "manifest.no_objects",
                "{names}: no objects found",
                names=join_texts(", ", (file for file, _ in sources)) or "input",
            )
        )
    return manifests


def parse_field(message: Message, field_info: field_rules.FieldInfo, text: str, path: str) -> None:
    """Set one field to a value in YAML syntax. A text needs no quotes. Raise ``Refused`` with ``path`` on errors."""
    parser = _Parser("", names_only=False)
    is_text = field_info.descriptor.type == FieldDescriptor.TYPE_STRING and not field_info.repeated
    try:
        values = [Scalar(line=1, text=text, plain=False)] if is_text else list(yaml_tree.parse(text))
    except YamlSyntaxError as e:
        raise Refused(concat(path, ": ", e.message)) from None
    parser._parse_field(
        message, field_info, values[0] if len(values) == 1 else Scalar(line=1, text=text, plain=False), path
    )
    if parser.faults:
        raise Refused(join_texts("\n", (concat(fault.field, ": ", fault.message) for fault in parser.faults)))


class _Parser:
    """A parser for one file that collects all faults."""

    def __init__(self, file: str, *, names_only: bool) -> None:
        self._file, self._names_only = file, names_only
        self._lines: dict[str, int] = {}
        """The line of each field of the current object."""
        self._bad_paths: set[str] = set()
        """The fields of the current object that could not be parsed."""
        self._ref = Ref("", "", "")
        self._has_api_names = False
        self.faults: list[ManifestFault] = []

    def add_fault(self, line: int, path: str, message: str) -> None:
        self._bad_paths.add(path)
        self.faults.append(ManifestFault(self._file, line, self._ref, path, message, self._has_api_names))

    def parse_objects(self, text: str) -> Iterator[tuple[pb.Object, _SourceLocation]]:
        """Yield the objects that have no faults, each with its source location."""
        try:
            for document in yaml_tree.parse(text):
                if not (isinstance(document, Scalar) and _is_null(document)):
                    fault_count = len(self.faults)
                    yield from self._parse_document(document)
                    if len(self.faults) > fault_count:  # In a valid document, such characters may be intended.
                        for line, message in dict(yaml_tree.find_misplaced_spaces(document)).items():
                            self.add_fault(line, "", message)
        except YamlSyntaxError as e:
            self.add_fault(e.line, "", e.message)

    def _parse_document(self, value: YamlValue) -> Iterator[tuple[pb.Object, _SourceLocation]]:
        if isinstance(value, YamlMapping) and self._scalar_field_text(value, "kind") == "List":
            items = value.entries.get("items")
            if isinstance(items, YamlList):
                for item in items.items:
                    yield from self._parse_object(item)
                return
        yield from self._parse_object(value)

    def _parse_object(self, value: YamlValue) -> Iterator[tuple[pb.Object, _SourceLocation]]:
        if not isinstance(value, YamlMapping):
            self.add_fault(
                value.line,
                "",
                msg("manifest.expected_object", "expected an object with apiVersion, kind, metadata and spec"),
            )
            return
        fault_count, self._lines, self._bad_paths = len(self.faults), {}, set()
        self._has_api_names = False
        metadata = value.entries.get("metadata")
        group, name = (
            self._scalar_field_text(metadata, entry) if isinstance(metadata, YamlMapping) else ""
            for entry in ("group", "name")
        )
        self._ref = Ref(self._scalar_field_text(value, "kind"), group, name)
        kind = self._parse_kind(value)
        if kind is None:
            return
        message = kind.message()
        known = {
            "apiVersion",
            "kind",
            "metadata",
            *(entry.json_name for entry in field_rules.fields_of(message.DESCRIPTOR)),
        }
        for name, line in value.duplicates:
            self.add_fault(line, name, msg("manifest.duplicate_field", "is specified twice: remove one"))
        for name in value.entries:
            if name not in known:
                self.add_fault(
                    value.lines[name],
                    name,
                    msg("manifest.unknown_field", "unknown field{hint}", hint=did_you_mean_suffix(name, known)),
                )
        for entry in field_rules.fields_of(message.DESCRIPTOR):
            if entry.json_name in value.entries and entry.name != "status":
                self._lines[entry.json_name] = value.lines[entry.json_name]
                self._parse_field(message, entry, value.entries[entry.json_name], entry.json_name)
        for name in _OUTPUT_ONLY_METADATA:
            message.metadata.ClearField(name)  # type: ignore[attr-defined]
        obj = wrap(message)  # type: ignore[arg-type]
        origin = _SourceLocation(self._file, value.line, self._lines, self._has_api_names)
        self._check_schema_rules(obj, origin, has_parse_faults=bool(self._bad_paths))
        if len(self.faults) == fault_count:
            yield obj, origin

    def _check_schema_rules(self, obj: pb.Object, origin: _SourceLocation, *, has_parse_faults: bool) -> None:
        """Apply the schema rules, omitting faults that merely follow from a field that could not be parsed."""
        for fault in check_object(obj):
            if self._names_only and not fault.field.startswith("metadata"):
                continue
            is_consequence = has_parse_faults and (
                fault.field not in self._lines or any(path.startswith(fault.field) for path in self._bad_paths)
            )
            if not is_consequence:
                self.add_fault(origin.line_of(fault.field), fault.field, fault.message)

    def _parse_kind(self, value: YamlMapping) -> Kind | None:
        version = self._scalar_field_text(value, "apiVersion")
        if version != API_VERSION:
            line = value.lines.get("apiVersion", value.line)
            self.add_fault(
                line,
                "apiVersion",
                msg(
                    "manifest.wrong_api_version",
                    "{version!r} is not supported: use {expected}",
                    version=version,
                    expected=API_VERSION,
                )
                if version
                else msg("manifest.api_version_missing", "is missing: use {expected}", expected=API_VERSION),
            )
        name = self._scalar_field_text(value, "kind")
        kind = KINDS.get(name)
        if kind is None:
            line = value.lines.get("kind", value.line)
            writable = [known.name for known in KINDS.values() if known.user_writable]
            problem = (
                msg("manifest.unknown_kind", "{name!r} is unknown", name=name[:40])
                if name
                else msg("field.missing", "is missing")
            )
            self.add_fault(
                line,
                "kind",
                msg("manifest.choose_kind", "{cause}: use one of {names}", cause=problem, names=", ".join(writable)),
            )
        return kind if version == API_VERSION else None

    @staticmethod
    def _scalar_field_text(value: YamlMapping, name: str) -> str:
        entry = value.entries.get(name)
        return entry.text if isinstance(entry, Scalar) else ""

    # ------------------------------------------------------------ messages and fields
    def _parse_message(self, message: Message, value: YamlValue, path: str) -> None:
        scalar, mapping = field_rules.shorthand_of(message.DESCRIPTOR)
        fields = {field_info.name: field_info for field_info in field_rules.fields_of(message.DESCRIPTOR)}
        if scalar and isinstance(value, Scalar):
            self._parse_field(message, fields[scalar], value, path)
            return
        if mapping and isinstance(value, YamlMapping):
            self._parse_field(message, fields[mapping], value, path)
            return
        if not isinstance(value, YamlMapping):
            expected = (
                msg("manifest.text_or_mapping", "text or a mapping") if scalar else msg("manifest.mapping", "a mapping")
            )
            example = (
                msg("manifest.example", ": use {example}", example=f"{{name: {value.text[:64]}}}")
                if "name" in fields and isinstance(value, Scalar)
                else ""
            )
            self.add_fault(value.line, path, (_type_mismatch_message(expected, value) + example))
            return
        message.SetInParent()
        spellings = {name: info for info in fields.values() for name in (info.standard_name, info.json_name)}
        self._report_duplicates(value, path)
        for name, item in value.entries.items():
            child_path = f"{path}.{name}"
            field_info = spellings.get(name)
            if field_info is None:
                self.add_fault(
                    value.lines[name],
                    child_path[:200],
                    msg("manifest.unknown_field", "unknown field{hint}", hint=did_you_mean_suffix(name, spellings)),
                )
                continue
            child_path = f"{path}.{field_info.json_name}"
            if name != field_info.standard_name:
                self._has_api_names = True
                if field_info.standard_name in value.entries:
                    problem = msg(
                        "manifest.both_names", "is another name for {name}: remove one", name=field_info.standard_name
                    )
                    self.add_fault(value.lines[name], child_path, problem)
                    continue
            self._lines[child_path] = value.lines[name]
            self._parse_field(message, field_info, item, child_path)

    def _report_duplicates(self, value: YamlMapping, path: str) -> None:
        for name, line in value.duplicates:
            self.add_fault(
                line, f"{path}.{name}"[:200], msg("manifest.duplicate_field", "is specified twice: remove one")
            )

    def _parse_field(self, message: Message, field_info: field_rules.FieldInfo, value: YamlValue, path: str) -> None:
        if isinstance(value, Scalar) and _is_null(value):
            return
        if field_info.map:
            self._parse_map(message, field_info, value, path)
        elif field_info.repeated:
            self._parse_list(message, field_info, value, path)
        elif field_info.message is not None:
            self._parse_message(getattr(message, field_info.name), value, path)
        elif field_info.duration and isinstance(value, Scalar):
            try:
                getattr(message, field_info.name).CopyFrom(parse_duration(value.text))
            except ValueError as e:
                self.add_fault(value.line, path, str(e))
        elif (scalar := self._parse_scalar(field_info, value, path)) is not None:
            setattr(message, field_info.name, scalar)

    def _parse_list(self, message: Message, field_info: field_rules.FieldInfo, value: YamlValue, path: str) -> None:
        if not isinstance(value, YamlList):
            example = (
                msg(
                    "manifest.example",
                    ": use {example}",
                    example=suggest_yaml_list(value.text[:200], field_info.standard_name),
                )
                if isinstance(value, Scalar)
                else ""
            )
            self.add_fault(value.line, path, (_type_mismatch_message(msg("manifest.list", "a list"), value) + example))
            return
        target: Any = getattr(message, field_info.name)
        for index, item in enumerate(value.items):
            item_path = f"{path}[{index}]"
            self._lines[item_path] = item.line
            if field_info.message is not None:
                self._parse_message(target.add(), item, item_path)
            elif (scalar := self._parse_scalar(field_info, item, item_path)) is not None:
                target.append(scalar)

    def _parse_scalar(self, field_info: field_rules.FieldInfo, value: YamlValue, path: str) -> str | int | None:
        """Parse a scalar value. Return None after recording a fault."""
        field_type = field_info.descriptor.type
        if not isinstance(value, Scalar):
            self.add_fault(value.line, path, _type_mismatch_message(_describe_expected(field_info), value))
            return None
        if field_type == FieldDescriptor.TYPE_MESSAGE:
            return None  # timestamps are output only
        if field_type == FieldDescriptor.TYPE_STRING:
            return self._parse_string(value, path)
        if field_type == FieldDescriptor.TYPE_BOOL:
            return self._parse_bool(value, path)
        return (
            self._parse_enum(field_info, value, path)
            if field_type == FieldDescriptor.TYPE_ENUM
            else self._parse_integer(field_info, value, path)
        )

    def _parse_map(self, message: Message, field_info: field_rules.FieldInfo, value: YamlValue, path: str) -> None:
        if not isinstance(value, YamlMapping):
            self.add_fault(value.line, path, _type_mismatch_message(msg("manifest.mapping", "a mapping"), value))
            return
        self._report_duplicates(value, path)
        target: Any = getattr(message, field_info.name)
        for name, item in value.entries.items():
            child_path = f"{path}.{name}"[:200]
            self._lines[child_path] = value.lines[name]
            if field_info.message is not None:
                self._parse_message(target[name], item, child_path)
            elif not isinstance(item, Scalar):
                self.add_fault(item.line, child_path, _type_mismatch_message(msg("manifest.text", "text"), item))
            elif (text := self._parse_string(item, child_path)) is not None:
                target[name] = text

    # ------------------------------------------------------------ values
    def _parse_bool(self, value: Scalar, path: str) -> bool | None:
        if value.plain and scalar_type(value.text) == "truth":
            return value.text.lower() == "true"
        self.add_fault(value.line, path, _type_mismatch_message(msg("manifest.boolean", "true or false"), value))
        return None

    def _parse_string(self, value: Scalar, path: str) -> str | None:
        if _is_null(value):
            self.add_fault(
                value.line, path, msg("manifest.null_text", 'expected text, got nothing: use "" or remove the field')
            )
        elif value.plain and scalar_type(value.text) != "text":
            self.add_fault(
                value.line,
                path,
                msg(
                    "manifest.unquoted_text",
                    'expected text, got {actual}: write "{text}" in quotes',
                    actual=_describe_value(value),
                    text=value.text[:40],
                ),
            )
        elif any("\ud800" <= character <= "\udfff" for character in value.text):
            self.add_fault(value.line, path, msg("manifest.invalid_unicode", "contains invalid Unicode characters"))
        else:
            return value.text
        return None

    def _parse_enum(self, field_info: field_rules.FieldInfo, value: Scalar, path: str) -> int | None:
        enum_type = field_info.descriptor.enum_type
        names = {standard_term(item.name): item.number for item in enum_type.values} if enum_type is not None else {}
        if (number := names.get(standard_term(value.text))) is not None:
            return int(number)
        self.add_fault(
            value.line,
            path,
            msg(
                "field.unknown_value",
                "{value} is unknown: use one of {names}",
                value=repr(value.text[:40]),
                names=", ".join(names),
            ),
        )
        return None

    def _parse_integer(self, field_info: field_rules.FieldInfo, value: Scalar, path: str) -> int | None:
        if not value.plain or not _INTEGER.fullmatch(value.text):
            self.add_fault(value.line, path, _type_mismatch_message(msg("manifest.integer", "an integer"), value))
            return None
        minimum, maximum = _RANGES[field_info.descriptor.type]
        if len(value.text) > 20 or not minimum <= int(value.text) <= maximum:
            self.add_fault(
                value.line,
                path,
                msg(
                    "manifest.out_of_range",
                    "{value} is out of range: use {minimum} to {maximum}",
                    value=value.text[:40],
                    minimum=minimum,
                    maximum=maximum,
                ),
            )
            return None
        return int(value.text)


def _is_null(value: Scalar) -> bool:
    return value.plain and scalar_type(value.text) == "nothing"


def _type_mismatch_message(expected: str, value: YamlValue) -> str:
    return msg(
        "manifest.type_mismatch", "expected {expected}, got {actual}", expected=expected, actual=_describe_value(value)
    )


def _describe_value(value: YamlValue) -> str:
    """Describe a YAML value for an error message."""
    if isinstance(value, YamlMapping):
        return msg("manifest.mapping", "a mapping")
    if isinstance(value, YamlList):
        return msg("manifest.list", "a list")
    text = value.text if len(value.text) <= 40 else value.text[:37] + "..."
    if not value.plain:
        return msg("manifest.text_value", t"the text {text!r}")
    match scalar_type(value.text):
        case "nothing":
            return msg("manifest.nothing", "nothing")
        case "truth":
            return text
        case "number":
            return msg("manifest.number_value", t"the number {text}")
    return repr(text)


def _describe_expected(field_info: field_rules.FieldInfo) -> str:
    if field_info.duration:
        return msg("manifest.duration", "a duration such as 1.5s")
    return {
        FieldDescriptor.TYPE_STRING: msg("manifest.text", "text"),
        FieldDescriptor.TYPE_BOOL: msg("manifest.boolean", "true or false"),
        FieldDescriptor.TYPE_ENUM: msg("manifest.name", "a name"),
    }.get(field_info.descriptor.type, msg("manifest.integer", "an integer"))
