"""The documentation site has every page. `make site` checks its links."""

import re
from pathlib import Path

from docgen.build_site import ROOT, SETTINGS, copy_sources


def test_every_page_is_in_the_navigation() -> None:
    listed = set(re.findall(r'= "(\S+\.md)" }', SETTINGS.read_text(encoding="utf-8")))
    pages = ROOT.glob("docs/**/*.md")
    assert {page.relative_to(ROOT).as_posix() for page in pages} - listed == set(), "add them to docs/site.toml"
    assert [name for name in listed if not (ROOT / name).exists()] == [], "remove them from docs/site.toml"


def test_the_site_gets_the_files_that_pages_link_to(tmp_path: Path) -> None:
    root, target = tmp_path / "repository", tmp_path / "source"
    linked = {
        "README.md": '<img src="logo.png">',
        "logo.png": "",
        "docs/page.md": "[a](../results/run.md#top) [b](../manifests/) [c](missing.md) [d](https://example.org/)",
        "results/run.md": "[back](../docs/page.md) [data](run.csv)",
        "results/run.csv": "",
        "manifests/base/service.yaml": "",
    }
    for name, text in {**linked, "results/unlinked.csv": ""}.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text, encoding="utf-8")
    copy_sources(root, target)
    copied = {path.relative_to(target).as_posix() for path in target.rglob("*") if path.is_file()}
    assert copied == {*linked, "manifests/README.md"}
