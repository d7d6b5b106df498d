"""Drills, which run a group in a sandbox with a clone of its data, on a node that does not hold the group.

:mod:`hasys.resources.kind_registration` defines which resources can be drilled, :mod:`hasys.drill.clone` copies the
directories, :mod:`hasys.drill.sandbox` builds the sandbox, and :mod:`hasys.drill.runner` runs the steps in it. The work
is done in separate processes (see :mod:`hasys.drill.__main__`). The agent starts them from
:mod:`hasys.reconciler.drills.coordinator`, which coordinates the drill and discards everything afterwards.
"""
