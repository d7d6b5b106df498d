"""Drills, which run a group in a sandbox with a clone of its data, on a node that does not hold the group.

:mod:`hasys.resources.kind_registration` defines which resources can be drilled,
:mod:`hasys.features.drills.sandbox.clone` copies the directories, :mod:`hasys.features.drills.sandbox.sandbox` builds
the sandbox, and :mod:`hasys.features.drills.sandbox.runner` runs the steps in it. The work is done in separate
processes (see :mod:`hasys.features.drills.sandbox.__main__`). The agent starts them from
:mod:`hasys.features.drills.agent.coordinator`, which coordinates the drill and discards everything afterwards.
"""
