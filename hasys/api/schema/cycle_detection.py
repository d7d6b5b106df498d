"""Detect cycles in a dependency graph, such as the start order that ``after`` defines."""

from collections.abc import Iterable, Mapping


def find_cycle(dependencies: Mapping[str, Iterable[str]]) -> list[str]:
    """Return a cycle in the graph, with its first name repeated at the end, or an empty list if there is none.

    ``dependencies`` maps each name to the names that it comes after. Names without an entry are ignored. The result is
    deterministic.
    """
    done: set[str] = set()
    for start in sorted(dependencies):
        path: list[str] = []
        on_path: set[str] = set()
        stack = [(start, False)]
        while stack:
            name, leaving = stack.pop()
            if leaving:
                path.pop()
                on_path.discard(name)
                done.add(name)
            elif name in on_path:
                return [*path[path.index(name) :], name]
            elif name not in done and name in dependencies:
                path.append(name)
                on_path.add(name)
                stack.append((name, True))
                stack.extend((other, False) for other in sorted(dependencies[name], reverse=True))
    return []
