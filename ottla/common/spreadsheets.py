"""Keeps users' text from being taken for a formula when a spreadsheet program opens a CSV file."""

FORMULA_STARTS = ("=", "+", "-", "@", "＝", "＋", "－", "＠")


def as_cell(text: str) -> str:
    """Put an apostrophe before a formula. One that has apostrophes gets another, so that `from_cell` is exact."""
    return "'" + text if _is_formula(text.lstrip("'")) else text


def from_cell(cell: str) -> str:
    """Undo `as_cell`."""
    return cell.removeprefix("'") if _is_formula(cell.lstrip("'")) else cell


def _is_formula(text: str) -> bool:
    return text.startswith(("\t", "\r", "\n")) or text.lstrip().startswith(FORMULA_STARTS)
