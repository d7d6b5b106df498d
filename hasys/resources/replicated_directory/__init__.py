"""The ReplicatedDirectory resource. Its data path is in :mod:`hasys.directories`."""
