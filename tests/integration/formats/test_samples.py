"""No stored form changes by accident, and none changes so that what was written before is no longer read."""

import pytest

from ottla.common import formats
from tests.integration.formats.samples import LEVELS, SAMPLES, recorded_samples

pytestmark = pytest.mark.virtual_time


def test_every_stored_format_has_a_sample() -> None:
    covered = {each for sample in SAMPLES.values() for each in sample.covers}
    missing = [each.name for each in vars(formats).values() if isinstance(each, formats.Format) and each not in covered]
    assert missing == [formats.REPLICATION.name], "only frames between nodes are never stored"
    assert recorded_samples().keys() == SAMPLES.keys()


@pytest.mark.parametrize("name", SAMPLES)
async def test_what_is_written_is_recorded(name: str) -> None:
    for level in LEVELS:
        assert await SAMPLES[name].write(level) in recorded_samples()[name], (
            f"the stored form has changed at metadata level {level}. Unless the previous release can read it, give it "
            "a new version in ottla/common/formats.py. Then run `python -m tests.integration.formats.samples`"
        )


@pytest.mark.parametrize("name", SAMPLES)
async def test_all_that_was_ever_written_is_read_alike(name: str) -> None:
    sample = SAMPLES[name]
    expected = await sample.read(await sample.write(LEVELS[-1]))
    assert expected
    for parts in recorded_samples()[name]:
        assert await sample.read(parts) == expected
