"""The SharedDisk and ReplicatedVolume resources: file systems on shared storage or on DRBD."""
