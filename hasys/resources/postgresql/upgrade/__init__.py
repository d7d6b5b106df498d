"""Upgrade a database to a newer major version with ``pg_upgrade``, and roll such an upgrade back.

Every node gets a new instance beside its old one. Only the primary's data is converted, and the standbys clone it.
The old instance of a standby is never changed, so it can serve a rollback.

- :mod:`.locations`, :mod:`.configuration`, :mod:`.new_instance`: where the new instance lives and how it is created.
- :mod:`.catalog_facts`, :mod:`.checks`, :mod:`.rehearsal`: what is verified while the database keeps running.
- :mod:`.tools`, :mod:`.pg_upgrade`: how the programs of PostgreSQL are run.
- :mod:`.switch`: the steps between the stop of the old version and the start of the new one.
- :mod:`.marker`, :mod:`.old_instance`, :mod:`.rollback_quarantine`: what a node does after a crash, an upgrade or a
  rollback.

:mod:`hasys.model.major_version_change` has the rules of the store.
"""
