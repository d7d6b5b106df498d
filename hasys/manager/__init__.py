"""The web manager: a web interface for hasys clusters. It is an ordinary API client, and no cluster depends on it.

- ``hasys/manager/cluster_registry.py`` follows the status and the objects of each cluster.
- ``hasys/manager/live_updates.py`` streams the changes to each browser.
- :mod:`hasys.manager.services` implements the RPCs of proto/hasys/manager/v1/manager.proto.
- ``hasys/manager/routes.py`` is the HTTP layer.
- ``hasys/manager/server.py`` assembles these components and runs the server.
"""
