"""Explains the bars of the timeline. Each state has its own pattern or brightness, so colours are not needed.

Red is only for anomalies and for nodes or instances that are down. Waits are normal during a fault.
"""

from xml.etree.ElementTree import Element

from ottla.chaos.report.markup import add_element

LEGEND = {
    "up": "up, in the ISR, or served",
    "waits": "waiting, or no leader",
    "down": "down",
    "paused": "paused",
    "partitioned": "partitioned",
    "hurt": "other fault, or out of the ISR",
    "leads": "controller or leader",
    "shade": "during a fault",
}
PATTERNS = {
    "paused": ("#c5e6ec", "M3 0V6"),
    "partitioned": ("#d9b8f0", "M0 6L6 0M-1 1L1 -1M5 7L7 5"),
    "hurt": ("#fbf0cf", "M2.2 3H3.8"),
}
"""The background and the lines of a tile of 6 by 6 pixels. page.css refers to them."""


def add_legend(parent: Element, *, has_anomalies: bool) -> None:
    """Append the legend, which also defines the patterns for the whole page."""
    legend = add_element(parent, "p", css="legend")
    definitions = add_element(add_element(legend, "svg", width=0, height=0), "defs")
    for name, (background, lines) in PATTERNS.items():
        tile = add_element(definitions, "pattern", id=name, width=6, height=6, patternUnits="userSpaceOnUse")
        add_element(tile, "path", d="M0 0H6V6H0Z", fill=background)
        add_element(tile, "path", css="hatch", d=lines)
    for css, meaning in (LEGEND | ({"anomaly": "anomaly"} if has_anomalies else {})).items():
        sample = add_element(add_element(legend, "span"), "svg", width=24, height=14)
        add_element(sample, "rect", css=css, width=2 if css == "anomaly" else 24, height=14, x=20 * (css == "anomaly"))
        sample.tail = meaning


def add_logo(parent: Element) -> None:
    """Append the console's icon."""
    logo = add_element(parent, "svg", css="logo", viewBox="0 0 32 32")
    add_element(logo, "rect", width=32, height=32, rx=8)
    add_element(logo, "path", d="M8 10h16M8 16h16M8 22h9M23 22h0")
