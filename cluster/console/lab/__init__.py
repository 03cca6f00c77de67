"""The console's lab: faults that a node applies to itself, and a load. It exists only with `lab.enable=true`.

Start with `lab_routes.py`, which passes each fault to `own_faults.py` on its node. Network faults use the same `Links`
as tests and chaos runs.

A node of `ottla local` restarts itself: before it dies, it starts a process that waits and then becomes the node. The
pid file names that process at once, so `down` can end it. A page that kills its own node first moves to another one,
with a one-time ticket in the URL, because a link must not be able to kill a node. The calls of `/lab`, `/events` and
`/quorum` bypass an isolation, so that an isolated node can be seen and healed. The load is a streaming request, so it
needs no state and ends with its tab.
"""
