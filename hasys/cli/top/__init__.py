"""``hasys top``: a full-screen view of the cluster with operator actions. The views are pure; widgets display them."""
