"""Builds HTML, SVG and XML as trees, so that no text of a history can become markup."""

import re
from xml.etree.ElementTree import Element, SubElement

_CONTROL = re.compile(r"[\x00-\x08\x0b-\x1f]")


def add_element(parent: Element, tag: str, text: object = "", css: str = "", **attributes: str | float) -> Element:
    """Append an element with the classes in `css`, and return it."""
    values = {
        name: _CONTROL.sub("?", value) if isinstance(value, str) else f"{round(value, 1):g}"
        for name, value in attributes.items()
    }
    element = SubElement(parent, tag, values | ({"class": css} if css else {}))
    element.text = _CONTROL.sub("?", str(text))
    return element
