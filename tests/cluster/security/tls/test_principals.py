"""Subjects are printed as Java prints them, and mapped to principals as Kafka maps them."""

import subprocess
from pathlib import Path

import pytest

from ottla.certificates.errors import CertificateError
from ottla.cluster.security.tls.distinguished_names import format_name
from ottla.cluster.security.tls.principal_mapper import PrincipalMapper

CN, OU, ORG, SERIAL = (bytes([0x55, 4, each]) for each in (3, 11, 10, 5))
EMAIL, DC = bytes.fromhex("2a864886f70d010901"), bytes.fromhex("0992268993f22c640119")
UTF8, PRINTABLE, T61, IA5, UNIVERSAL, BMP = 0x0C, 0x13, 0x14, 0x16, 0x1C, 0x1E


def der(tag: int, content: bytes) -> bytes:
    size = len(content)
    return (
        bytes([tag, size] if size < 0x80 else [tag, 0x82, size >> 8, size & 0xFF] if size > 0xFF else [tag, 0x81, size])
        + content
    )


def pair(kind: bytes, value: bytes, tag: int = UTF8) -> bytes:
    return der(0x30, der(6, kind) + der(tag, value))


def name(*parts: bytes) -> bytes:
    return der(0x30, b"".join(der(0x31, each) for each in parts))


NAMES = {
    "CN=anna,OU=a b,O=c": name(pair(ORG, b"c", PRINTABLE), pair(OU, b"a b"), pair(CN, b"anna")),
    "CN=a+OU=b,DC=org": name(pair(DC, b"org", IA5), pair(CN, b"a") + pair(OU, b"b")),
    "1.2.840.113549.1.9.1=#1603614062,2.5.4.5=#130137": name(pair(SERIAL, b"7", PRINTABLE), pair(EMAIL, b"a@b", IA5)),
    r"CN=\#a\,b\=c\+d\<e\>f\;g\"h\\i\#/": name(pair(CN, b'#a,b=c+d<e>f;g"h\\i#/')),
    r"CN=\ \ a b\ \ ": name(pair(CN, b"  a b  ")),
    r"CN=a\00b": name(pair(CN, b"a\0b")),
    "CN=Jürgen 李": name(pair(CN, "Jürgen 李".encode())),
    "CN=ü": name(pair(CN, b"\xfc", T61)),
    "CN=é": name(pair(CN, "é".encode("utf-16-be"), BMP)),
    "CN=#1c0400000061": name(pair(CN, b"\0\0\0a", UNIVERSAL)),
    "CN=" + 300 * "x": name(pair(CN, 300 * b"x")),
}
JAVA = """
public class Names {
    public static void main(String[] names) throws Exception {
        for (String each : names) {
            var principal = new javax.security.auth.x500.X500Principal(java.util.HexFormat.of().parseHex(each));
            System.out.println(java.util.HexFormat.of().formatHex(principal.getName().getBytes("UTF-8")));
        }
    }
}
"""


@pytest.mark.parametrize("text", NAMES, ids=range(len(NAMES)))
def test_a_subject_has_the_form_of_rfc_2253(text: str) -> None:
    assert format_name(NAMES[text]) == text


@pytest.mark.level("nightly")
@pytest.mark.needs("java")
def test_java_prints_the_same_subjects(tmp_path: Path) -> None:
    (tmp_path / "Names.java").write_text(JAVA, encoding="utf-8")
    # Java 17 reads T61String and BMPString as UTF-8, so that different subjects can give the same text.
    names = {text: each for text, each in NAMES.items() if text not in ("CN=ü", "CN=é")}
    words = ["java", str(tmp_path / "Names.java"), *(each.hex() for each in names.values())]
    printed = subprocess.run(words, capture_output=True, text=True, check=True).stdout
    assert [bytes.fromhex(line).decode() for line in printed.split()] == list(names)


RULES = """RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/L,
    RULE:^CN=(.*?),OU=(.*?),O=(.*?)$/$1@$2/U , RULE:^OU=(?<unit>\\w+),O=a\\/b$/${unit}\\$/,DEFAULT"""


@pytest.mark.parametrize(
    ("rules", "subject", "user"),
    [
        (RULES, "CN=Duke,OU=ServiceUsers,O=Org", "duke"),
        (RULES, "CN=duke,OU=sme,O=mycp", "DUKE@SME"),
        (RULES, "OU=sales,O=a/b", "sales$"),
        (RULES, "CN=duke", "CN=duke"),
        ("", "CN=duke", "CN=duke"),
        ("RULE:CN=a/x/,DEFAULT", "CN=admin", "CN=admin"),
        ("RULE:^CN=(a{1,2})(b)?$/$1$2$12$3/", "CN=aa", "aaaa2$3"),
        ("RULE:.*/x/", "CN=a", "xx"),
    ],
)
def test_the_first_rule_that_matches_the_whole_subject_applies(rules: str, subject: str, user: str) -> None:
    assert PrincipalMapper(rules).principal_of(subject) == f"User:{user}"


@pytest.mark.parametrize("rules", ["RULE:^OU=(.*)$/$1/", "RULE:^CN=a(.*)$/$1/,DEFAULT"])
def test_a_subject_without_a_rule_or_without_a_name_is_refused(rules: str) -> None:
    with pytest.raises(CertificateError, match="CN=a"):
        PrincipalMapper(rules).principal_of("CN=a")


@pytest.mark.parametrize(
    "rule",
    ["default", "RULE:a/b", "RULE:a/b/X", "RULE:(/b/", "RULE:a/$1/", "RULE:(a)/$/", "RULE:[a&&b]/c/", "DEFAULTS"],
)
def test_an_invalid_rule_is_named(rule: str) -> None:
    with pytest.raises(CertificateError, match=r"ssl\.principal\.mapping\.rules") as raised:
        PrincipalMapper(f"RULE:x/y/,{rule}")
    assert rule in str(raised.value)
