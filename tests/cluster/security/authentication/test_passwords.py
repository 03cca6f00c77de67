"""SCRAM, PLAIN and Basic: correct logins, and what a wrong one may reveal."""

import asyncio
import hashlib
import hmac
from base64 import b64decode, b64encode
from functools import partial
from unittest.mock import AsyncMock, patch

import pytest

from ottla.client.errors import AuthenticationError
from ottla.client.kafka.scram import log_in_with_scram
from ottla.cluster.security.authentication.checked_logins import FAILURES_MAX, FailedLogin, FailedLogins
from ottla.cluster.security.authentication.errors import LoginFailedError, LoginUnavailableError
from ottla.cluster.security.authentication.login import Login, SaslStep
from ottla.cluster.security.authentication.messages import parse_basic, parse_oauthbearer, parse_plain
from ottla.cluster.security.authentication.scram import ScramExchange
from ottla.cluster.security.authentication.settings import SaslSettings
from ottla.cluster.security.authentication.stored_users import StoredUsers
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.scram import ScramCredential, ScramMechanism
from ottla.kraft.metadata_cache import MetadataCache
from tests.cluster.security.authentication.logins_lab import LoginsLab, basic, image_of
from tests.support.callers import ANYBODY

SHA_256 = ScramMechanism.SCRAM_SHA_256
NO_DELAY = SaslSettings(("PLAIN",), failure_delay_ms=0)


def users_of(metadata: MetadataCache) -> StoredUsers:
    users = StoredUsers(metadata)
    users.mark_loaded()
    return users


def step(exchange: ScramExchange, message: str) -> SaslStep:
    return asyncio.run(exchange.evaluate_message(message.encode()))


def scram_login(
    name: str = "anna", password: str = "secret", *, header: str = "n,,", more: str = "", final: str = "", **users: str
) -> Login | None:
    """Log in with the nonce `mine`. final: replaces the final message before its proof."""
    metadata = MetadataCache(image_of(**{"anna": "secret", "a,b=ª": "secret"}))
    exchange, bare = ScramExchange(SHA_256, users_of(metadata), "yours"), f"n={name},r=mine{more}"
    challenge = step(exchange, header + bare).reply.decode()
    if users:
        metadata.image = image_of(**users)
    fields = dict(each.split("=", 1) for each in challenge.split(","))
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), b64decode(fields["s"]), int(fields["i"]))
    key = hmac.digest(salted, b"Client Key", "sha256")
    final = final or f"c={b64encode(header.encode()).decode()},r=mineyours"
    signature = hmac.digest(hashlib.sha256(key).digest(), f"{bare},{challenge},{final}".encode(), "sha256")
    proof = (int.from_bytes(key) ^ int.from_bytes(signature)).to_bytes(32)
    return step(exchange, f"{final},p={b64encode(proof).decode()}").login


def test_the_example_of_rfc_7677() -> None:
    credential = ScramCredential.of_password(SHA_256, "pencil", b64decode("W22ZaJ0SNY7soEsUEjb6gQ=="))
    users = users_of(MetadataCache(MetadataImage(scram_credentials={"user": {SHA_256: credential}})))
    exchange = ScramExchange(SHA_256, users, "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0")
    nonce = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"
    first = step(exchange, "n,,n=user,r=rOprNGfwEbeRWgbNEkqO")
    assert first == (f"{nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096".encode(), None)
    final = step(exchange, f"c=biws,{nonce},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=")
    assert final == (b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=", Login("User:user", "user"))


def test_scram_accepts_what_kafka_clients_send() -> None:
    anna = Login.of_user("anna")
    assert scram_login(header="n,a=anna,") == anna
    assert scram_login(header="y,,") == anna
    assert scram_login(more=",tokenauth=false") == anna
    assert scram_login(final="c=biws,r=minemineyours") == anna
    assert scram_login("a=2Cb=3Dª") == Login.of_user("a,b=ª")


@pytest.mark.parametrize(
    "mistake",
    [
        {"password": "wrong"},
        {"name": "nobody"},
        {"name": "an=na"},
        {"header": "n,a=admin,"},
        {"header": "p=tls-unique,,"},
        {"header": "n,,m=must,"},
        {"more": ",x=" + "y" * 5000},
        {"final": "c=biws,r=mine"},
        {"final": "c=biws,r=othermineyours"},
        {"final": "c=eSws,r=mineyours"},
        {"final": "c=!,r=mineyours"},
        {"anna": "changed meanwhile"},
        {"bob": "anna was deleted meanwhile"},
    ],
    ids=lambda mistake: str(mistake)[:40],
)
def test_scram_refuses(mistake: dict[str, str]) -> None:
    with pytest.raises(LoginFailedError):
        scram_login(**mistake)


def test_an_unknown_user_looks_like_a_known_one() -> None:
    real = ScramCredential.of_password(SHA_256, "secret", b"s" * 26, 8192)
    image = MetadataImage(scram_credentials={"anna": {SHA_256: real}}, decoy_key=b"k" * 32)
    decoy = users_of(MetadataCache(image)).credential_of("nobody", SHA_256)
    assert (len(decoy.salt), decoy.iterations) == (26, 8192)
    other_node = users_of(MetadataCache(image))
    assert other_node.credential_of("nobody", SHA_256) == decoy
    assert other_node.credential_of("somebody", SHA_256).salt != decoy.salt
    other_cluster = MetadataImage(scram_credentials=image.scram_credentials, decoy_key=b"x" * 32)
    assert users_of(MetadataCache(other_cluster)).credential_of("nobody", SHA_256).salt != decoy.salt


def test_an_unknown_user_costs_the_same_and_gets_the_same_answer() -> None:
    async def refusal(lab: LoginsLab, user: str) -> tuple[str, list[object]]:
        with patch("hashlib.pbkdf2_hmac", wraps=hashlib.pbkdf2_hmac) as work, pytest.raises(LoginFailedError) as raised:
            await lab.authenticator.check_header(ANYBODY, "", basic(user, "wrong"))
        return str(raised.value), [(call.args[0], call.args[3]) for call in work.call_args_list]

    async def run() -> None:
        lab = LoginsLab(NO_DELAY)
        said, work = await refusal(lab, "anna")
        assert work == [("sha256", 4096)]
        assert await refusal(lab, "typed-my-password-here") == (said, work)
        audited = [(each.get("principal"), each["detail"]) for each in await lab.audited()]
        assert audited == [("User:anna", "wrong password"), (None, "unknown user")]

    asyncio.run(run())


async def test_a_checked_password_is_remembered_until_it_changes() -> None:
    lab = LoginsLab(NO_DELAY)
    header = basic("anna", "anna-secret")
    with patch("hashlib.pbkdf2_hmac", wraps=hashlib.pbkdf2_hmac) as work:
        logins = await asyncio.gather(*(lab.authenticator.check_header(ANYBODY, it, header) for it in "aab"))
    assert (set(logins), work.call_count) == ({Login.of_user("anna")}, 1)
    assert [(each["event"], each["count"]) for each in await lab.audited()] == [("login", 2)]
    with pytest.raises(LoginFailedError):
        await lab.authenticator.check_header(ANYBODY, "b", basic("anna", "wrong"))
    for users in ({"anna": "new"}, {}):
        lab.set_users(**users)
        with pytest.raises(LoginFailedError):
            await lab.authenticator.check_header(ANYBODY, "a", header)


def test_a_node_that_has_not_caught_up_refuses_nobody_for_good() -> None:
    with pytest.raises(LoginUnavailableError):
        StoredUsers(MetadataCache(image_of(anna="deleted long ago"))).credential_of("anna", SHA_256)


def test_the_formats_of_credentials() -> None:
    assert parse_plain(b"\0anna\0p:w") == parse_plain(b"anna\0anna\0p:w") == ("anna", b"p:w")
    assert parse_basic(basic("anna", "p:w")[6:]) == ("anna", b"p:w")
    assert parse_oauthbearer(b"n,a=tina,\x01host=h\x01auth=Bearer a.b.c\x01\x01") == ("tina", "a.b.c")
    for plain in (b"", b"anna\0pw", b"\0\0pw", b"\0anna\0", b"\0anna\0pw\0", b"admin\0anna\0pw", b"\0\xff\0pw"):
        with pytest.raises(LoginFailedError):
            parse_plain(plain)
    for header in ("", "!", "ä", "YW5uYQ==", "OnB3"):
        with pytest.raises(LoginFailedError):
            parse_basic(header)
    for bearer in (b"\x01", b"n,,\x01auth=Basic x\x01\x01", b"n,,\x01auth=Bearer a\x01auth=Bearer b\x01\x01"):
        with pytest.raises(LoginFailedError):
            parse_oauthbearer(bearer)


async def test_the_connection_of_somebody_else_gives_no_free_guesses() -> None:
    lab, right = LoginsLab(NO_DELAY), basic("anna", "anna-secret")
    for connection in ("shared", "own"):
        await lab.authenticator.check_header(ANYBODY, connection, right)
    with patch.object(lab.node.limiter, "checking", side_effect=LoginUnavailableError("too many")):
        for guess in (basic("anna", "wrong"), right):
            with pytest.raises(LoginUnavailableError):
                await lab.authenticator.check_header(ANYBODY, "shared", guess)
        assert await lab.authenticator.check_header(ANYBODY, "own", right) == Login.of_user("anna")


async def test_a_repeated_wrong_header_needs_no_check_and_leaves_the_logins_of_its_connection_alone():
    lab, right, old = LoginsLab(NO_DELAY), basic("anna", "anna-secret"), basic("bob", "old")
    check = partial(lab.authenticator.check_header, ANYBODY, "proxy")
    with pytest.raises(LoginFailedError) as first:
        await check(old)
    await check(right)
    with patch.object(lab.node.limiter, "checking", side_effect=LoginUnavailableError("too many")):
        with pytest.raises(LoginFailedError, match=str(first.value)):
            await check(old)
        assert await check(right) == Login.of_user("anna")
        with pytest.raises(LoginUnavailableError):
            await lab.authenticator.check_header(ANYBODY, "another", old)
        for header in (basic("bob", "a new guess"), right):
            with pytest.raises(LoginUnavailableError):
                await check(header)
    assert ("login_failed", 2) in [(each["event"], each.get("count")) for each in await lab.audited()]
    lab.set_users(bob="old")
    assert await check(old) == Login.of_user("bob")


def test_the_remembered_failures_are_bounded_and_keep_those_in_use():
    failures, failed = FailedLogins(), FailedLogin("", "", "", (1, 0), 0)
    for number in range(FAILURES_MAX + 1):
        failures.add_failure("proxy", b"%d" % number, failed)
        assert failures.find_failure("proxy", b"0", (1, 0))
    assert not failures.find_failure("proxy", b"1", (1, 0))


async def client_login(user, password, mechanism=SHA_256, change=lambda answer: answer):
    server = ScramExchange(mechanism, users_of(MetadataCache(image_of(**{user: password}))), "yours")

    async def exchange(message):
        return change((await server.evaluate_message(message.encode())).reply.decode())

    await log_in_with_scram("node:9092", mechanism.sasl_name, user, password, exchange)


@pytest.mark.parametrize("mechanism", ScramMechanism)
@pytest.mark.parametrize(("user", "password"), [("anna", "E=mc²"), ("a,b=ª", "soft\u00adhyphen\u00a0\t🔑")])
async def test_our_client_proves_a_password_as_it_is(user, password, mechanism):
    await client_login(user, password, mechanism)


@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        ("v=", "v=A", "not proved"),
        ("r=", "r=x", "this login"),
        ("i=4096", "i=1", "1 SCRAM"),
        (",s=", ",t=", "malformed"),
    ],
)
async def test_our_client_refuses_a_false_server(old, new, reason):
    with pytest.raises(AuthenticationError, match=reason):
        await client_login("anna", "secret", change=lambda answer: answer.replace(old, new, 1))


async def test_our_client_repeats_the_example_of_rfc_7677():
    nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"
    answers = [f"r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096", "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="]
    exchange = AsyncMock(side_effect=answers)
    with patch("secrets.token_hex", return_value=nonce[:20]):
        await log_in_with_scram("node:9092", "SCRAM-SHA-256", "user", "pencil", exchange)
    exchange.assert_called_with(f"c=biws,r={nonce},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=")
