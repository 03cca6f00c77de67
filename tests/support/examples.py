"""The code blocks of the documents that tests run.

The line `<!-- example: NAME -->` before a block gives it an id, which readers do not see. Tests ask for the id, so a
block can move to another heading or page.
"""

import re
import textwrap
from functools import cache

from tests.support.tracked import ROOT

_MARKED = re.compile(r"^( *)<!-- example: (\S+) -->\n\1```\w*\n(.*?)^\1```$", re.DOTALL | re.MULTILINE)


@cache
def _blocks():
    pages = sorted(page for where in ("", "docs/**/", "examples/*/") for page in ROOT.glob(f"{where}*.md"))
    blocks = {}
    for page in pages:
        for _, name, code in _MARKED.findall(page.read_text("utf-8")):
            assert name not in blocks, f"{page} uses the id {name} again: give each example its own"
            blocks[name] = textwrap.dedent(code)
    return blocks


def example(name):
    """Return the text of one block."""
    return _blocks()[name]


def examples(prefix):
    """Return the blocks whose ids begin with `prefix`, in the order of their page."""
    found = [code for name, code in _blocks().items() if name.startswith(prefix)]
    assert found, f"no document has an example whose id begins with {prefix}"
    return found
