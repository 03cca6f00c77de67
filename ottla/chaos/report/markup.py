"""Builds HTML, SVG and XML as trees, so that no text of a history can become markup."""

import re
from xml.etree.ElementTree import Element, SubElement

_CONTROL = re.compile(r"[\x00-\x08\x0b-\x1f]")
_CODE = re.compile("`([^`]+)`")
_BEFORE_UNIT = re.compile(r"(?<=\d) (?=m?s\b)")


def add_element(parent: Element, tag: str, text: object = "", css: str = "", **attributes: str | float) -> Element:
    """Append an element with the classes in `css`, and return it."""
    values = {
        name: _CONTROL.sub("?", value) if isinstance(value, str) else f"{round(value, 1):g}"
        for name, value in attributes.items()
    }
    element = SubElement(parent, tag, values | ({"class": css} if css else {}))
    element.text = _CONTROL.sub("?", str(text))
    return element


def typeset(root: Element) -> None:
    """Keep each number on one line with its unit, and show names in backticks as code."""
    for element in list(root.iter()):
        if element.text and element.tag != "pre":
            element.text = _BEFORE_UNIT.sub("\N{NO-BREAK SPACE}", element.text)
        if element.tail:
            element.tail = _BEFORE_UNIT.sub("\N{NO-BREAK SPACE}", element.tail)
        if element.tag in ("p", "li", "span") and len(element) == 0:
            element.text, *parts = _CODE.split(element.text or "")
            for code, tail in zip(parts[::2], parts[1::2], strict=True):
                add_element(element, "code", code).tail = tail
