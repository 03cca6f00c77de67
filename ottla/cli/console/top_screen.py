"""Draws the overview of a cluster in a terminal."""

import time
from collections.abc import Iterable, Sequence

import msgspec
from rich.console import Group, RenderableType
from rich.filesize import decimal
from rich.live import Live
from rich.table import Table
from rich.text import Text

from ottla.cli.console.api_client import ConsoleApiClient, ConsoleUnreachableError
from ottla.cli.rich_console import Console
from ottla.cli.terminal import as_line
from ottla.cluster.console.views.overview_responses import Overview, OverviewHistory

REFRESH_S = 1.0
BARS = "▁▂▃▄▅▆▇█"
FIGURES_COLUMNS = 48
"""The width of a figure's label and value, which its bars follow."""
PROBLEMS_SHOWN = 5
STYLES = {"ok": "green", "notice": "dim", "warning": "yellow", "critical": "red"}


class TopScreen:
    """Shows the overview from whichever node answers."""

    def __init__(self, client: ConsoleApiClient) -> None:
        self._client = client
        self._console = Console(highlight=False)

    def print_once(self) -> None:
        """Print the overview. Raises OttlaError."""
        self._console.print(self._read_screen())

    def show_until_interrupted(self) -> None:
        """Fill the terminal with the overview. While no node answers, the last one stays, with the reason."""
        screen = self._read_screen()
        with Live(screen, console=self._console, screen=True, auto_refresh=False) as live:
            while True:
                live.refresh()
                time.sleep(REFRESH_S)
                try:
                    screen = self._read_screen()
                    live.update(screen)
                except ConsoleUnreachableError as error:
                    live.update(Group(_plain(f"These figures are stale: {error}", "reverse red"), screen))

    def _read_screen(self) -> RenderableType:
        overview = msgspec.json.decode(self._client.get_json("/overview"), type=Overview)
        history = msgspec.json.decode(self._client.get_json("/history?range_s=120"), type=OverviewHistory)
        figures = _figures(overview, history, max(self._console.width - FIGURES_COLUMNS, 1))
        return Group(*_health(overview, self._client.url), "", figures, *_tables(overview))


def _plain(text: str, style: str = "") -> Text:
    """Return a text without control characters: clients choose the names of groups."""
    return Text(as_line(text), style)


def _health(overview: Overview, url: str) -> Iterable[Text]:
    yield _plain(overview.health.sentence, f"bold {STYLES[overview.health.level]}")
    leader = "no known leader" if overview.controller is None else f"node {overview.controller} leads"
    groups = f"{overview.groups:,}" if overview.has_all_groups else "unknown"
    counts = f"topics: {overview.topics:,}, partitions: {overview.partitions:,}, groups: {groups}"
    yield _plain(f"console: {url}", "dim")
    yield _plain(f"quorum: {leader}; {counts}", "dim")
    for problem in overview.problems[:PROBLEMS_SHOWN]:
        yield (
            _plain(f"{problem.level}: ", STYLES[problem.level])
            + _plain(f"{problem.text} ")
            + _plain(problem.advice, "dim")
        )
    if more := len(overview.problems[PROBLEMS_SHOWN:]) + overview.problems_left_out:
        yield _plain(f"and {more} more in the console", "dim")


def _figures(overview: Overview, history: OverviewHistory, width: int) -> Table:
    rows = (
        (
            "records in",
            _shown(overview.records_in_per_s, "{:,.0f}/s"),
            _bytes(overview.bytes_in_per_s),
            history.records_in_per_s,
        ),
        (
            "records out",
            _shown(overview.records_out_per_s, "{:,.0f}/s"),
            _bytes(overview.bytes_out_per_s),
            history.records_out_per_s,
        ),
        (
            "ack p99",
            _shown(overview.ack_p99_ms, "{:,.1f} ms"),
            _shown(overview.ack_p50_ms, "p50 {:,.1f} ms"),
            history.ack_p99_ms,
        ),
        (
            "lag",
            _lag(overview.lag, is_whole=overview.has_all_lags),
            "records",
            _stretched(history.groups.lag, len(history.times_ms)),
        ),
        ("connections", _shown(overview.connections, "{:,.0f}"), "", history.connections),
    )
    table = Table.grid(padding=(0, 2))
    table.add_column(width=11)
    table.add_column(width=13, justify="right", style="bold")
    table.add_column(width=16, style="dim")
    table.add_column(style="blue", no_wrap=True)
    for *texts, values in rows:
        table.add_row(*texts, bars(values[-width:]))
    return table


def _stretched(values: Sequence[float | None], length: int) -> list[float | None]:
    return [values[index * len(values) // length] for index in range(length)]


def bars(values: Sequence[float | None]) -> str:
    """Return a bar for each value, from 0 to the largest, and a space for a gap."""
    largest = max(filter(None, values), default=1)
    return "".join(" " if value is None else BARS[round(value / largest * (len(BARS) - 1))] for value in values)


def _tables(overview: Overview) -> Iterable[RenderableType]:
    nodes = [
        (
            str(node.node_id),
            node.condition,
            "-" if node.leads is None else f"{node.leads:,}",
            _shown(node.cpu, "{:.0%}"),
            _shown(node.disk_used, "{:.0%}"),
        )
        for node in overview.nodes
    ]
    topics = [
        (topic.name, f"{topic.records_in_per_s:,.0f}", f"{topic.records_out_per_s:,.0f}")
        for topic in overview.busiest_topics
    ]
    groups = [
        (
            group.group,
            str(group.members),
            _lag(group.lag, is_whole=not group.unknown_lags),
            _shown(group.lag_s, "{:,.0f} s"),
            "paused" if group.pause else "stuck" if group.stuck else group.trend,
        )
        for group in overview.slowest_groups
    ]
    queues = [
        (
            group.group,
            *map(_figure, (queue.ready, queue.in_progress, queue.retries, group.dead_letters)),
            _figure(queue.oldest_job_s, "{:,.0f} s"),
        )
        for group in overview.slowest_groups
        if (queue := group.queue) is not None
    ]
    for headings, rows in (
        (("node", "state", "leads", "cpu", "disk"), nodes),
        (("topic", "in/s", "out/s"), topics),
        (("group", "members", "lag", "behind", "trend"), groups),
        (("queue", "ready", "in progress", "retries", "dead", "oldest"), queues),
    ):
        table = Table(box=None, pad_edge=False, header_style="bold")
        table.add_column(headings[0], width=24, no_wrap=True)
        for heading in headings[1:]:
            table.add_column(heading, justify="right", min_width=11 if len(headings) <= 5 else 7)
        for row in rows:
            table.add_row(*map(_plain, row))
        yield from ("", table) if rows else ()


def _shown(value: float | None, form: str) -> str:
    return "-" if value is None else form.format(value)


def _figure(value: float | None, form: str = "{:,}") -> str:
    return "unknown" if value is None else form.format(value)


def _lag(lag: int | None, *, is_whole: bool) -> str:
    return _shown(lag, "{:,}" if is_whole else ">= {:,}")


def _bytes(per_s: float | None) -> str:
    return "" if per_s is None else f"{decimal(int(per_s))}/s"
