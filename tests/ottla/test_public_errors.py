"""A user can import from `ottla` each error of the SDK that the documentation names."""

import re
from pathlib import Path

import ottla
from ottla.client import errors

DOCS = Path(__file__).parents[2] / "docs"


def test_every_error_that_the_guides_name_is_public() -> None:
    pages = [page for page in DOCS.glob("*/*.md") if page.parent.name not in ("design", "contributing", "reference")]
    texts = [page.read_text("utf-8") for page in pages]
    named = {name for text in texts for name in re.findall(r"\b[A-Z]\w+Error\b", text) if hasattr(errors, name)}
    assert "BrokerError" in named
    assert named - set(ottla.__all__) == set()
