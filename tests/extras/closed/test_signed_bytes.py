"""Certificates, invitations and manifests, compared with a second implementation of docs/internals/wire.md."""

import msgspec
import pytest

from pychain.extras.closed.certificates import MemberProof, NetworkKey
from pychain.extras.closed.invitation import Invitation, InvitationError, decode_invitation, encode_invitation
from pychain.extras.closed.manifest import ManifestError, sign_manifest, verify_manifest
from pychain.p2p.limits import MAX_MANIFEST_BODY
from pychain.p2p.messages import Manifest
from pychain.p2p.netaddress import NetAddress
from tests.support.membership import Credential, flip, manifest

GENESIS = bytes(range(32))
KEY = NetworkKey(b"n" * 32, b"i" * 32)
ANNA = KEY.certify(GENESIS, "anna")
REFERENCE = Credential.issue(KEY.seed, GENESIS, "anna", ANNA.secret)
"""Anna's certificate, as the second implementation builds it."""
INVITATION_TEXT = REFERENCE.invitation("192.0.2.1:20000")


@pytest.mark.parametrize("address", ["192.0.2.1:20000", "[2001:db8::1]:1", "node.example:65535"])
def test_invitation_text_matches_the_documented_format(address: str) -> None:
    invitation = Invitation(ANNA, NetAddress.parse(address))
    assert encode_invitation(invitation) == REFERENCE.invitation(address)
    assert decode_invitation(REFERENCE.invitation(address)) == invitation


def test_membership_proof_matches_the_documented_bytes() -> None:
    assert bytes(ANNA.hello_value(b"k" * 32)["member"]) == msgspec.msgpack.encode(REFERENCE.member(b"k" * 32, 0))


def test_membership_proof_may_lack_its_unused_serial() -> None:
    *fields, _ = REFERENCE.member(b"k" * 32, 0)
    assert msgspec.convert(fields, MemberProof) == MemberProof(*fields, 0)


def test_member_secrets_differ_by_name_and_are_hidden_from_repr() -> None:
    assert KEY.certify(GENESIS, "anna") == ANNA
    assert KEY.certify(GENESIS, "ben").secret != ANNA.secret
    assert NetworkKey(KEY.seed, b"j" * 32).certify(GENESIS, "anna").secret != ANNA.secret
    assert repr(ANNA.secret) not in repr(decode_invitation(INVITATION_TEXT))
    assert "nnnn" not in repr(KEY)


def test_invitation_parser_ignores_case_and_white_space() -> None:
    wrapped = "\r\n \t".join(INVITATION_TEXT.upper()[start : start + 7] for start in range(0, len(INVITATION_TEXT), 7))
    assert decode_invitation(f"\ufeff\u00a0{wrapped}\u200b\n") == decode_invitation(INVITATION_TEXT)


@pytest.mark.parametrize("form", ["> {}\r\n> {}\r\n", " > > {}\n>>{}", '"{}{}"', "<{}\n{}>", "`{}{}`."])
def test_invitation_parser_ignores_mail_and_chat_quoting(form: str) -> None:
    assert decode_invitation(form.format(INVITATION_TEXT[:70], INVITATION_TEXT[70:])) == decode_invitation(
        INVITATION_TEXT
    )


def test_invitation_with_one_wrong_character_is_refused() -> None:
    for position in [
        *range(INVITATION_TEXT.index("anna"), INVITATION_TEXT.index("@")),
        *range(INVITATION_TEXT.index("/") + 1, len(INVITATION_TEXT)),
    ]:
        for other in {"a", "7", "1", "=", "é", "", "aa"} - {INVITATION_TEXT[position]}:
            with pytest.raises(InvitationError) as refused:
                decode_invitation(INVITATION_TEXT[:position] + other + INVITATION_TEXT[position + 1 :])
            assert INVITATION_TEXT[-100:-88] not in str(refused.value)


@pytest.mark.parametrize(
    "text",
    [
        "",
        INVITATION_TEXT.partition("/")[2],
        f"{INVITATION_TEXT}\n{INVITATION_TEXT}",
        INVITATION_TEXT + " " * 5000,
        REFERENCE.invitation("192.0.2.1"),
        REFERENCE.invitation("0.0.0.0:1"),
        REFERENCE._replace(name="ben").invitation("192.0.2.1:1"),
        REFERENCE._replace(secret=bytes(16)).invitation("192.0.2.1:1"),
        Credential.issue(KEY.seed, GENESIS, "-anna").invitation("192.0.2.1:1"),
    ],
    ids=["empty", "code", "two", "long", "no port", "no host", "other name", "other secret", "invalid name"],
)
def test_malformed_invitation_is_refused(text: str) -> None:
    with pytest.raises(InvitationError):
        decode_invitation(text)


def test_manifest_matches_the_documented_bytes() -> None:
    signed = sign_manifest(KEY, GENESIS, 100, "spec", {"zoe", "ben"})
    assert signed.message == Manifest(*manifest(KEY.seed, GENESIS, 100, "spec", ["ben", "zoe"]))


def test_next_manifest_has_a_higher_serial_and_keeps_extra_elements() -> None:
    previous = verify_manifest(ANNA.network, Manifest(*manifest(KEY.seed, GENESIS, 100, "spec", [], {"app": b"x"})))
    for wall_s, serial in ((5, 101), (100, 101), (200, 200)):
        following = sign_manifest(KEY, GENESIS, wall_s, "new", (), previous)
        assert msgspec.msgpack.decode(following.message.body) == [serial, "new", [], {"app": b"x"}]


def test_manifest_with_one_changed_bit_is_refused() -> None:
    body, signature = manifest(KEY.seed, GENESIS, 100, "spec", ["ben"])
    changed = [Manifest(flip(body, bit), signature) for bit in range(8 * len(body))]
    changed += [Manifest(body, flip(signature, bit)) for bit in range(8 * len(signature))]
    for message in changed:
        with pytest.raises(ManifestError):
            verify_manifest(ANNA.network, message)


def test_manifest_above_the_size_limit_is_refused() -> None:
    overhead = len(manifest(KEY.seed, GENESIS, 1, "x" * 70_000)[0]) - 70_000
    assert len(sign_manifest(KEY, GENESIS, 1, "x" * (MAX_MANIFEST_BODY - overhead)).message.body) == MAX_MANIFEST_BODY
    with pytest.raises(ManifestError, match=str(MAX_MANIFEST_BODY)):
        sign_manifest(KEY, GENESIS, 1, "x" * (MAX_MANIFEST_BODY - overhead + 1))
