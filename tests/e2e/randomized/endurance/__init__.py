"""The endurance test (``make endurance``): minutes of each kind of overload must not cause a failover."""
