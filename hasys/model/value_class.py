"""A decorator for immutable dataclasses that is quick to apply.

The lease of a guard keeps running while its successor loads. ``@dataclass(frozen=True)`` compiles six methods for each
class, which took almost half of that time. :func:`value_class` compiles only ``__init__``.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, fields
from functools import total_ordering
from operator import attrgetter
from typing import Any, dataclass_transform


@dataclass_transform(frozen_default=True, field_specifiers=(field,))
def value_class[Value](cls: type[Value]) -> type[Value]:
    """Return a class that compares, hashes and prints like one with ``@dataclass(frozen=True, slots=True)``.

    An assignment to a field is rejected by the type checker, but not at run time.
    """
    result: Any = dataclass(slots=True, repr=False, eq=False)(cls)
    read_compared = _tuple_getter([each.name for each in fields(result) if each.compare])
    printed = [each.name for each in fields(result) if each.repr]

    def equals(self: Any, other: Any) -> Any:
        return read_compared(self) == read_compared(other) if other.__class__ is self.__class__ else NotImplemented

    def represent(self: Any) -> str:
        return f"{type(self).__qualname__}({', '.join(f'{name}={getattr(self, name)!r}' for name in printed)})"

    methods = {"__eq__": equals, "__hash__": lambda self: hash(read_compared(self)), "__repr__": represent}
    for name, method in methods.items():
        if vars(result).get(name) is None:
            setattr(result, name, method)
    return result  # type: ignore[no-any-return]


@dataclass_transform(frozen_default=True, order_default=True, field_specifiers=(field,))
def ordered_value_class[Value](cls: type[Value]) -> type[Value]:
    """Return a :func:`value_class` whose instances sort by their fields, as with ``@dataclass(order=True)``."""
    result: Any = value_class(cls)
    read_compared = _tuple_getter([each.name for each in fields(result) if each.compare])

    def is_less(self: Any, other: Any) -> Any:
        return read_compared(self) < read_compared(other) if other.__class__ is self.__class__ else NotImplemented

    result.__lt__ = is_less
    return total_ordering(result)


def _tuple_getter(names: Sequence[str]) -> Callable[[Any], Any]:
    if len(names) > 1:  # With fewer names, attrgetter returns no tuple.
        return attrgetter(*names)
    return lambda value: tuple(getattr(value, name) for name in names)
