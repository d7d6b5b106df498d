# Roles for users of the web manager and for users with their own certificate. See docs/reference/access.md.
apiVersion: hasys/v1
kind: Access
metadata: {name: kim}
spec:
  person: kim
  role: Operator            # May move, pause, retry, stop and start groups.
  groups: [web]             # Omit this for all groups.
---
apiVersion: hasys/v1
kind: Access
metadata: {name: night-shift}
spec:
  directoryGroup: night-shift     # All users in this group of the company's directory service.
  role: Viewer
