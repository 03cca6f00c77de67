"""The time at which a step happens."""


class Timestamps:
    """The time of one step on both clocks, shared by everything in the step.

    `now_ms` is monotonic. `wall_ms` counts from the Unix epoch, and is only for values that are stored in the log.
    """

    __slots__ = ("now_ms", "wall_ms")

    def __init__(self, now_ms: int, wall_ms: int) -> None:
        self.now_ms = now_ms
        self.wall_ms = wall_ms
