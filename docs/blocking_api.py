"""An extension of Griffe that documents the clients of `ottla.sync` with the texts of the asyncio clients."""

import re
from typing import Any

import griffe

CLIENTS = ("Admin", "Consumer", "Producer", "Transaction")
SECTIONS = re.compile(r"^(Args|Returns|Raises):$", re.MULTILINE)


class BlockingClients(griffe.Extension):
    """Gives each blocking class and method the parameter table of its asyncio namesake."""

    def on_package(self, *, pkg: griffe.Module, **_: Any) -> None:
        if pkg.name != "ottla":
            return
        for client in CLIENTS:
            blocking, original = pkg[f"sync.{client}"].final_target, pkg[client].final_target
            _add_sections(blocking, original)
            for name, member in list(blocking.members.items()):
                if name.startswith("_") or name not in original.all_members:
                    continue
                method = original.all_members[name]
                if member.is_attribute and method.is_function:
                    # The source has `poll = blocking(AsyncConsumer.poll)`.
                    member = griffe.Function(
                        name, lineno=member.lineno, parameters=method.parameters, returns=method.returns
                    )
                    blocking.set_member(name, member)
                _add_sections(member, method)


def _add_sections(target: griffe.Object, source: griffe.Object) -> None:
    """Append the source's sections to the target's docstring. A target without one gets all of the source's."""
    if source.docstring is None:
        return
    text = source.docstring.value
    if target.docstring is not None:
        start = SECTIONS.search(text)
        if start is None or SECTIONS.search(target.docstring.value):
            return
        text = f"{target.docstring.value}\n\n{text[start.start() :]}"
    parser, options = source.docstring.parser, source.docstring.parser_options
    target.docstring = griffe.Docstring(text, parent=target, parser=parser, parser_options=options)
