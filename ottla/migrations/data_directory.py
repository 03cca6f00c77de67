"""Old names of the files in a data directory."""

from collections.abc import Collection


def id_file(todays: str, metadata_files: Collection[str]) -> str:
    """Return the name of the file with the id of the metadata folder. At first it was `folder.id`."""
    return "folder.id" if "folder.id" in metadata_files and todays not in metadata_files else todays
