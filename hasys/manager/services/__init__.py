"""The manager's API, with one class for each service in proto/hasys/manager/v1/manager.proto.

Classes and methods are looked up by name (see ``hasys/manager/rpc_dispatch.py``), so their names must match those of
the services and RPCs.
"""
