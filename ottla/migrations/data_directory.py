"""The data directories from before formats had versions."""

from collections.abc import Collection

from ottla.errors import OttlaError


def refuse_unversioned(metadata_files: Collection[str]) -> None:
    """Raise OttlaError for a directory of level 1, given the names in its metadata folder.

    Its handlers kept waiting records in topics with other names and headers, which no reader can convert by itself.
    """
    if "folder.id" in metadata_files:
        raise OttlaError(
            "the data directory was written before Ottla's formats had versions, and was not changed. To get the "
            "records out, run the commit 9205a4b on it, and copy the topics to a new cluster as from Kafka "
            "(docs/guides/move-from-kafka.md). Without a running node, `ottla kafka-dump-log` prints its segments"
        )
