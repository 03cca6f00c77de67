"""Several nodes on one host: `ottla server --nodes`. A single node imports nothing of this package.

Start with `parent.py`, which forks the nodes (`child.py`). `supervision.py` decides when they start and stop.

- The kernel kills the nodes when the parent dies. A planned stop would hold the ports and locks that the next parent
  needs, and a hanging node would never end.
- Ids, ports and folders follow from a node's position, and the first keeps its own, so a host grows without moving a
  file. The default `broker.host` comes from `node.id`, which outlasts a container's name and a lost disk.
- When the number of nodes changes, only the first starts. It checks the change against the current metadata, because
  that on its disk may be outdated, unregisters the removed nodes, and stores the number.
- A node that keeps dying stops its host. The cluster tolerates that, and a service manager shows it.
"""
