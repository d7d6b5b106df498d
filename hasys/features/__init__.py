"""The features, without which a cluster still starts, fails over, shows its status and recovers.

A feature may import the base and the features before it: drills, protect, migration, backups. The base reaches a
feature only through the tables that :mod:`hasys.util.features` lists. Each feature has the same parts, as far as it
needs them: ``commands`` parses, prompts and prints, ``steps`` acts on one machine, ``workflow`` acts on a cluster
through the API, and ``agent`` runs in the agent. Stored records, their validation and placement rules are in the base.
"""
