when: {data: directory}
apiVersion: hasys/v1
kind: ReplicatedDirectory
metadata: {name: <group>-data, group: <group>}
spec:
  path: <folder>
  writeMode: <write-mode>
  firstCopy: <here>            # initialPrimary: This node's files are used. Existing files on the other nodes are set aside.
---
when: {data: volume}
apiVersion: hasys/v1
kind: ReplicatedVolume
metadata: {name: <group>-data, group: <group>}
spec: {drbdResource: <resource>, device: <device>, mountPoint: <folder>}
---
when: {data: disk}
apiVersion: hasys/v1
kind: SharedDisk
metadata: {name: <group>-data, group: <group>}
spec: {device: <device>, mountPoint: <folder>}
