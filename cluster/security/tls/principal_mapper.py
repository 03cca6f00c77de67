"""Maps the subject of a client certificate to a principal, by Kafka's `ssl.principal.mapping.rules` (KIP-371)."""

import re

from ottla.certificates.errors import CertificateError

KEY = "ssl.principal.mapping.rules"
_PART = r"((?:\\.|[^\\/])*)"
_RULE = re.compile(rf"\s*(?:DEFAULT|RULE:{_PART}/{_PART}/([LU]?))\s*(?:,\s*|\Z)")
_REFERENCE = re.compile(r"\\(.)|\$\{(\w+)\}|\$([0-9]+)|(.)", re.DOTALL)
_JAVA_ONLY = re.compile(r"&&|(?<!\\)\[\^?\[")
"""Intersections and unions of character classes. Python would accept them with another meaning."""


class _MappingRule:
    """One `RULE:pattern/replacement/[LU]`."""

    def __init__(self, pattern: str, replacement: str, case: str) -> None:
        """Raises re.error."""
        if _JAVA_ONLY.search(pattern):
            raise re.error("nested character classes are not supported")
        self._pattern = re.compile(re.sub(r"(?<!\\)\(\?<(?=[A-Za-z])", "(?P<", pattern), re.ASCII)
        self._case = case
        self._pieces: list[str | int] = []
        """The replacement: literal text, and numbers of groups."""
        for escaped, name, digits, plain in _REFERENCE.findall(replacement):
            if plain == "$" or (name and name not in self._pattern.groupindex):
                raise re.error("a $ in the replacement must be followed by a group; \\$ is a dollar sign")
            if digits:
                self._pieces += self._numbered(digits)
            else:
                self._pieces.append(self._pattern.groupindex[name] if name else escaped or plain)

    def _numbered(self, digits: str) -> list[str | int]:
        """Take as many digits as name a group. As in Kafka, a reference to a missing group is literal text."""
        for length in range(len(digits), 0, -1):
            if int(digits[:length]) <= self._pattern.groups:
                return [int(digits[:length]), digits[length:]]
        if not self._pattern.groups:
            raise re.error(f"the replacement has ${digits}, but the pattern has no group")
        return [f"${digits}"]

    def user_of(self, subject: str) -> str | None:
        """Return the user name; None if the pattern does not match the whole subject.

        Kafka then replaces every match, as Java's `replaceAll` finds them. There may be several.
        """
        if self._pattern.fullmatch(subject) is None:
            return None
        name, copied, start = "", 0, 0
        while start <= len(subject) and (match := self._pattern.search(subject, start)):
            name += subject[copied : match.start()]
            name += "".join(piece if isinstance(piece, str) else match[piece] or "" for piece in self._pieces)
            copied = match.end()
            start = copied if match[0] else copied + 1
        name += subject[copied:]
        return {"L": name.lower(), "U": name.upper()}.get(self._case, name)


class PrincipalMapper:
    """Applies the first rule that matches a subject."""

    def __init__(self, rules: str) -> None:
        """Raises CertificateError with the invalid rule."""
        self._rules: list[_MappingRule | None] = []
        """None is DEFAULT: the subject itself."""
        rules, at = rules.strip() or "DEFAULT", 0
        while at < len(rules):
            match = _RULE.match(rules, at)
            if match is None:
                raise CertificateError(f"{KEY}: {rules[at:]!r} is neither DEFAULT nor RULE:pattern/replacement/[LU]")
            try:
                self._rules.append(None if match[1] is None else _MappingRule(*match.groups()))
            except (re.error, OverflowError) as error:
                raise CertificateError(f"{KEY}: {match[0].strip(' ,')!r} is invalid: {error}") from None
            at = match.end()

    def principal_of(self, subject: str) -> str:
        """Return `User:` and the name. Raises CertificateError if no rule matches, or if the name is empty."""
        for rule in self._rules:
            name = subject if rule is None else rule.user_of(subject)
            if name:
                return f"User:{name}"
            if name is not None:
                raise CertificateError(f"{KEY} maps the subject {subject!r} to an empty name")
        raise CertificateError(f"no rule of {KEY} matches the subject {subject!r}")
