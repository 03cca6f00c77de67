"""Prints the subject of a certificate as Java's `X500Principal.getName()` does (RFC 2253).

Kafka's principals and ACLs contain this text, so it must be the same byte for byte. Other libraries differ: they know
more attribute names, and escape other characters.
"""

from collections.abc import Iterator
from typing import NamedTuple

_KEYWORDS = {
    "2.5.4.3": "CN",
    "2.5.4.6": "C",
    "2.5.4.7": "L",
    "2.5.4.8": "ST",
    "2.5.4.9": "STREET",
    "2.5.4.10": "O",
    "2.5.4.11": "OU",
    "0.9.2342.19200300.100.1.1": "UID",
    "0.9.2342.19200300.100.1.25": "DC",
}
# By DER tag: UTF8String, PrintableString, T61String, IA5String, GeneralString, BMPString.
_ENCODINGS = {0x0C: "utf-8", 0x13: "ascii", 0x14: "latin-1", 0x16: "ascii", 0x1B: "ascii", 0x1E: "utf-16-be"}
_ESCAPES = {ord(char): f"\\{char}" for char in ',=+<>#;"\\'} | {0: "\\00"}
_ESCAPED_AT_THE_ENDS = " \r"
_VERSION_TAG = 0xA0
_SUBJECT_INDEX = 4
"""The subject follows the serial number, the signature algorithm, the issuer and the validity."""


class _DerElement(NamedTuple):
    tag: int
    content: bytes
    whole: bytes


def subject_of(tbs_certificate: bytes) -> str:
    """Return the subject in the signed part of a certificate. Raises ValueError if that is not valid DER."""
    (signed,) = _elements(tbs_certificate)
    fields = [element for element in _elements(signed.content) if element.tag != _VERSION_TAG]
    if len(fields) <= _SUBJECT_INDEX:
        raise ValueError("the certificate has no subject")
    return format_name(fields[_SUBJECT_INDEX].whole)


def format_name(name: bytes) -> str:
    """Return a DER-encoded name as text, the last part first. Raises ValueError."""
    (sequence,) = _elements(name)
    parts = ["+".join(map(_attribute, _elements(element.content))) for element in _elements(sequence.content)]
    return ",".join(reversed(parts))


def _attribute(pair: _DerElement) -> str:
    kind, value = _elements(pair.content)
    dotted = _dotted(kind.content)
    keyword, encoding = _KEYWORDS.get(dotted), _ENCODINGS.get(value.tag)
    if keyword is None or encoding is None:
        return f"{keyword or dotted}=#{value.whole.hex()}"
    text = value.content.decode(encoding, errors="replace").translate(_ESCAPES)
    begin = len(text) - len(text.lstrip(_ESCAPED_AT_THE_ENDS))
    end = len(text.rstrip(_ESCAPED_AT_THE_ENDS))
    return f"{keyword}=" + "".join(char if begin <= at < end else f"\\{char}" for at, char in enumerate(text))


def _dotted(identifier: bytes) -> str:
    """Return an object identifier as numbers with dots (X.690, 8.19)."""
    numbers, number = [], 0
    for byte in identifier:
        number = number << 7 | byte & 0x7F
        if byte < 0x80:
            numbers.append(number)
            number = 0
    first, *rest = numbers
    root = min(first // 40, 2)
    return ".".join(map(str, (root, first - 40 * root, *rest)))


def _elements(data: bytes) -> Iterator[_DerElement]:
    at = 0
    while at < len(data):
        tag, length = data[at : at + 2]
        begin = at + 2
        if length >= 0x80:
            begin += length - 0x80
            length = int.from_bytes(data[at + 2 : begin])
        end = begin + length
        if end > len(data):
            raise ValueError("a DER element is longer than its container")
        yield _DerElement(tag, data[begin:end], data[at:end])
        at = end
