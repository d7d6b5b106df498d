namespace: hasys
name: cluster
version: 0.0.0 # The build sets this to the version of hasys.
readme: README.md
authors:
  - The hasys developers
description: Clusters that keep a service running when its server dies
license:
  - Apache-2.0
tags:
  - cluster
  - database
  - linux
  - networking
build_ignore:
  - .ansible
  - .ansible-lint
