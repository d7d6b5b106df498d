"""The shared witness, with which one machine is the witness of many clusters.

``hasys witness serve`` runs the :mod:`supervisor`, whose :mod:`dispatcher` owns the ports. Each cluster has an ordinary
store, which runs in a thread of a :mod:`worker` process. The :mod:`registry` lists the clusters.

See docs/development/architecture/consensus.md.
"""
