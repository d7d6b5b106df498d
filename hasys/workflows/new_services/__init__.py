"""The cluster-wide checks and the manifests of ``hasys new``. The local steps are in ``hasys.node.new_services``."""
