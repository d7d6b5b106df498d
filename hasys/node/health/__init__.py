"""The ``hasys health run`` process, which reports to external load balancers whether a group serves on this node.

It runs only if node.yaml enables it. It is a separate process, because it must report failure when the other processes
cannot. For each response, it asks the guard whether this node may serve. That permission ends with the lease, even
while the agent hangs or no store responds. The state of the group comes from the store. The guard itself accepts no
outside requests, and is unaffected if this process dies. The port is then closed, which a load balancer treats as a
failed check.
"""
