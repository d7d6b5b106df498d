when: {config: replicated}
apiVersion: hasys/v1
kind: ReplicatedDirectory
metadata: {name: <group>-config, group: <group>}
spec:
  path: <config-folder>
  exclude: <config-exclude>
  firstCopy: <here>            # Edit the configuration on the Active. It is read-only on the other nodes.
