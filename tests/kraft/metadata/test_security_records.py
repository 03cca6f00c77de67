"""ACLs, SCRAM credentials and the decoy key in the metadata: their requests, snapshots, limits and secrecy."""

import base64
import hmac

import pytest

from ottla.cli.kafka.metadata_json import entry, has_secrets
from ottla.kraft.metadata import acl_changes, records
from ottla.kraft.metadata.acls import Acl, AclFields, iter_acls
from ottla.kraft.metadata.errors import PolicyViolationError
from ottla.kraft.metadata.replies import Done, ScramCredentialsAltered
from ottla.kraft.metadata.requests import AlterUserScramCredentials, CreateAcls, DeleteAcls, ScramChange
from ottla.kraft.metadata.scram import ScramCredential, ScramMechanism
from ottla.kraft.metadata_cache import MetadataCache
from tests.kraft.metadata.lab import Lab

SHA_256 = ScramMechanism.SCRAM_SHA_256
CANARY = ScramCredential(salt=b"canary", stored_key=b"canary", server_key=b"canary", iterations=4096)


def acl(name: str, principal: str = "User:anna") -> Acl:
    return AclFields(2, 3, name, principal, "*", 3, 3).to_acl()


def change(user: str, credential: ScramCredential | None = CANARY, *, first: bool = False) -> AlterUserScramCredentials:
    return AlterUserScramCredentials(
        changes=(ScramChange(user=user, mechanism=SHA_256, credential=credential),), only_first=first
    )


def test_a_snapshot_restores_acls_credentials_and_the_decoy_key() -> None:
    lab = Lab(0)
    lab.call(CreateAcls(acls=(acl("a"), acl("b"), acl("a", "User:bob"), acl("a"))), Done)
    before = lab.image
    lab.call(DeleteAcls(acls=(acl("b"), acl("a"), acl("unknown"))), Done)
    lab.call(change("anna"), ScramCredentialsAltered)
    restored = MetadataCache()
    restored.restore(MetadataCache(lab.image).snapshot(), lab.image.offset, lab.image.term)
    assert restored.image == lab.image
    assert list(iter_acls(restored.image.acls)) == [acl("a", "User:bob")]
    assert (len(restored.image.acls), len(list(iter_acls(before.acls)))) == (1, 3)
    assert len(restored.image.decoy_key) == 32


def test_the_first_credentials_are_created_only_once() -> None:
    lab = Lab(0)
    assert lab.call(change("admin", first=True), ScramCredentialsAltered).users
    key = lab.image.decoy_key
    lab.call(change("admin", None), ScramCredentialsAltered)
    assert not lab.call(change("admin", first=True), ScramCredentialsAltered).users
    assert (lab.image.scram_credentials, lab.image.decoy_key) == ({}, key)


def test_the_number_of_acls_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(acl_changes, "ACLS_MAX", 2)
    lab = Lab(0)
    for _ in range(2):
        lab.call(CreateAcls(acls=(acl("a"), acl("b"))), Done)
    with pytest.raises(PolicyViolationError, match="3 ACLs"):
        lab.call(CreateAcls(acls=(acl("c"),)), Done)


def test_the_server_key_is_that_of_rfc_7677() -> None:
    salt, nonce = "W22ZaJ0SNY7soEsUEjb6gQ==", "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"
    credential = ScramCredential.of_password(SHA_256, "pencil", base64.b64decode(salt))
    exchange = f"n=user,r=rOprNGfwEbeRWgbNEkqO,r={nonce},s={salt},i=4096,c=biws,r={nonce}".encode()
    signature = base64.b64encode(hmac.digest(credential.server_key, exchange, "sha256"))
    assert signature == b"6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="


def test_dumps_and_representations_hide_the_secrets() -> None:
    lab = Lab(0)
    lab.call(change("anna"), ScramCredentialsAltered)
    value = b"\0" + records.encode(lab.log[-1])
    shown = f"{entry(value)} {lab.image} {lab.log} {change('anna')}"
    assert has_secrets(value)
    assert "anna" in entry(value)
    for secret in (b"canary", bytes(lab.image.decoy_key)):
        assert repr(secret) not in shown
        assert base64.b64encode(secret).decode() not in shown
