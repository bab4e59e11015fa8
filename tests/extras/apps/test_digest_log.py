"""The log of an application's digests agrees with a list of all digests, as far back as it reaches."""

from random import Random

from pychain.extras.apps import digest_log
from pychain.extras.apps.digest_log import DigestLog
from pychain.extras.apps.storage import Head


def test_log_agrees_with_a_list_and_stays_bounded(monkeypatch, run_seed):
    monkeypatch.setattr(digest_log, "KEPT_CHANGES", 5)
    random, digests = Random(run_seed), [b"genesis"]
    log = DigestLog(Head(0, b"", digests[0]))
    for _ in range(500):
        if random.random() < 0.05:
            del digests[random.randrange(max(len(digests) - 30, 0), len(digests)) + 1 :]
        elif random.random() < 0.5:
            digests += digests[-1:] * random.randrange(1, 9)
        else:
            digests.append(random.randbytes(8))
        log.extend([Head(len(digests) - 1, b"", digests[-1])])

        known = digests[log.first_height :]
        assert [log.at(height) for height in range(len(digests))] == [None] * log.first_height + known
        assert 0 < len(set(known)) <= 10
    assert log.first_height > 0
