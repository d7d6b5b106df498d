"""Modules: templates that make a service, its data and its address highly available from a few parameters.

A module is a directory. ``module.yaml`` declares its parameters, ``objects.yaml`` is the template of its objects, and
``scripts`` holds the scripts that those objects run. The manual is docs/reference/modules.md, and ``library`` contains
the modules that ship with hasys.
"""
