"""The URLs of object stores. Pure."""

import re

URL_MAX = 500
_PART = r"(?!\.{1,2}(?:/|$))[^/?#@%\\\x00-\x1f]+"
_URL = re.compile(rf"(?:(?:s3|gs|az)://[a-z0-9][a-z0-9._-]*|file:///{_PART})(?:/{_PART})*")


def normalized_url(url: str) -> str:
    """Return a store's URL without a final slash.

    Raises ValueError. Its message does not repeat the URL, because an invalid one may contain credentials.
    """
    url = url.removesuffix("/")
    if len(url) > URL_MAX or not _URL.fullmatch(url):
        raise ValueError(
            "give s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///FOLDER, without a user, a "
            "port or a query: credentials and endpoints come from the environment, such as AWS_ACCESS_KEY_ID and "
            "AWS_ENDPOINT_URL"
        )
    return url
