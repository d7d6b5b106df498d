"""The LoadBalancer resource, implemented with IPVS."""
