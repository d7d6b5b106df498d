# Sets how soon a lost node is detected and its lease expires. A running cluster accepts the change without moving any
# group. The longer of the old and the new lease time applies until all members know the new one. Inconsistent values
# are refused with an error that shows both.
apiVersion: hasys/v1
kind: Cluster
metadata: {name: demo}                 # The name of this cluster. See "hasys config get clusters".
spec:
  profile: default                     # Or fast, fastest or wan. The profile supplies every omitted value.
  timing: {ttl: 1.2s}                  # A node that is unreachable for this long loses its lease.
  # detection: {interval: 1s, misses: 3}   # Instead of ttl: a node has failed after 3 s without a heartbeat.
