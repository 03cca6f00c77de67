"""The console's lab: faults that a node applies to itself, and a load. It exists only with `lab.enable=true`."""
