"""Take running servers over from Patroni and hand them back, without a restart.

Even a paused Patroni rewrites postgresql.conf, so a server's configuration has one owner at a time. While Patroni may
run on a node, the server there is *shared*: it is under the fence and hasys watches it, but hasys leaves its settings
alone. Read the modules in this order:

- :mod:`.state`: the file through which ``hasys protect --from`` tells the replica whether its server is shared.
- :mod:`.pin`: the value of ``synchronous_standby_names`` that stays in effect while the configuration changes hands.
- :mod:`.primary` and :mod:`.standby`: the two roles of a server that is shared or changes hands.
- :mod:`.detach`: the last step of a reversal or a rollback.
"""
