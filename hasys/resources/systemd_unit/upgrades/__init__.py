"""Keep the packages of a group's units in step with the group's data.

The data carries the versions that it has seen (:mod:`.record`). A package's script migrates the data on the first node
that has both the new version and the data, and runs without the data on every other node (:mod:`.scripts`). The
package hook and :mod:`hasys.reconciler.upgrades` act on this. Everything here blocks.
"""
