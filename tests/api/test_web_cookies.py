"""The challenges and cookies of browsers' logins."""

from __future__ import annotations

import pytest

from pychain.api.http.message import FAILED_LOGIN_DELAY_S
from tests.api.logins import LoginDesk, request

HOUR_S = 3_600


@pytest.mark.parametrize("clock", ["mono_s", "wall_s"])
def test_challenge_is_new_each_hour_and_lasts_two_with_its_cookies(clock: str) -> None:
    desk = LoginDesk()
    first, began_s = desk.challenge(), getattr(desk, clock)
    cookie = desk.log_in(first)
    assert cookie is not None
    is_logged_in = desk.logins.verify(request(cookie))
    assert is_logged_in is not None
    setattr(desk, clock, began_s + HOUR_S - 1)
    assert desk.challenge() == first
    setattr(desk, clock, began_s + 2 * HOUR_S - 1)
    second = desk.challenge()
    assert second != first
    assert (desk.log_in(first), desk.accepts(cookie), is_logged_in()) == (cookie, True, True)
    setattr(desk, clock, began_s + 2 * HOUR_S)
    assert (desk.log_in(first), desk.accepts(cookie), is_logged_in()) == (None, False, False)
    assert desk.accepts(desk.log_in(second))


def test_cookie_of_another_run_is_refused() -> None:
    before, after = LoginDesk(1), LoginDesk(2)
    assert after.challenge() != before.challenge()
    assert not after.accepts(before.log_in(before.challenge()))
    assert after.log_in(before.challenge()) is None


def test_cookie_is_refused_if_any_character_changes() -> None:
    desk = LoginDesk()
    cookie = desk.log_in(desk.challenge())
    assert cookie is not None
    assert desk.accepts(b"theme=dark; " + cookie.partition(b"=")[0] + b"=planted; " + cookie)
    for at in range(len(cookie)):
        assert not desk.accepts(cookie[:at] + (b"1" if cookie[at] == ord("0") else b"0") + cookie[at + 1 :])


@pytest.mark.parametrize("body", [b"", b"[]", b'{"public_key": "00"}', b"\xff", b"[" * 1_000])
def test_malformed_login_is_delayed_like_a_wrong_password(body: bytes) -> None:
    desk = LoginDesk()
    answer = desk.post(body)
    assert (answer.status, desk.slept_s) == (403, FAILED_LOGIN_DELAY_S)
    assert b'"bad-login:' in answer.body
