"""Expects an error by its code, so that its wording may change."""

import pytest

from ottla.errors import OttlaError


def raises_code(code, kind=OttlaError):
    return pytest.raises(kind, check=lambda error: error.code == code)
