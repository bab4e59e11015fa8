"""The mining metrics of the live views."""

from pychain.mining import formatting


def test_hash_rate_above_the_estimated_limit_shows_no_share_of_it(monkeypatch):
    monkeypatch.setattr(formatting, "cpu_temperature", lambda: 61.2)

    assert formatting.rate_text(900e6, 1) == "900.00 MH/s on 1 thread, at 61 °C"
