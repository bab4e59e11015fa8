"""The tables, receipts and undo records of one application, in one SQLite file.

The file is a cache. It is rebuilt if it has another format or origin, or is damaged. SQLite does not notice a changed
byte inside a value, so the file also holds the sum of the CRC-32 of all its records. The sum is updated in each
transaction and checked when the file is opened.

The *origin* is all that the tables depend on besides the blocks: the network, the list of versions, the rules by which
pychain executes them, and Python's minor version, whose Unicode tables decide what `lower` or `isalpha` return.
"""

import errno
import sqlite3
import sys
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from functools import lru_cache
from itertools import starmap
from operator import add
from pathlib import Path
from typing import Final
from zlib import crc32

from msgspec import DecodeError, Raw, msgpack

from pychain.chain.hashes import HASH_BYTES
from pychain.extras.apps.history import last_heads
from pychain.extras.apps.jobs import Discarded
from pychain.extras.apps.storage import BlockChanges, Head, Receipt
from pychain.extras.apps.versions import Version
from pychain.system.files import make_directory, sync_directory
from pychain.system.guards import require_own
from pychain.system.irreplaceable import numbered_path
from pychain.system.owners import create_for_owner

FORMAT_VERSION: Final = 2
"""Stored as SQLite's `user_version`. Version 1 has the same tables, with a head for every block."""
KEPT_HEADS: Final = 4_000
"""Of the older heads only those with receipts stay, so the file and its check do not grow with empty blocks. A deeper
reorganisation goes back to the last block with a receipt, and passes the blocks from there again.
"""
MAX_UNCOMMITTED_BLOCKS: Final = 360
"""Empty blocks share a commit, since one writes a hundred times the size of a head. After a kill, the application
passes up to this many again, which takes milliseconds.
"""
RULES_VERSION: Final = 3
"""Increase it when the same files and blocks can give other rows or receipts than before, as after a change of a guard.
Every node then rebuilds its tables at its first start, and warns if old blocks get other results.
"""
MAX_LOG_BYTES: Final = 8_000_000
"""A larger write-ahead log is cut back, because it would otherwise keep the size of the largest transaction."""
CACHE_KB: Final = 32_000
CACHED_BLOCKS: Final = 4
"""Clients ask for the receipts of a block one after the other, so the last blocks that were read stay in memory."""

# `file_sha256` holds the whole origin. Release 0.4 stored only its file's hash there, and had no table `discarded`.
# A block's receipts are one record, because a record for each receipt would double the time of a replay.
_SCHEMA: Final = f"""
BEGIN;
CREATE TABLE origin (genesis_hash BLOB, file_sha256 TEXT, checksum INTEGER);
CREATE TABLE rows (key BLOB PRIMARY KEY, value BLOB) WITHOUT ROWID;
CREATE TABLE heads (height INTEGER PRIMARY KEY, hash_and_digest BLOB);
CREATE TABLE changes (height INTEGER PRIMARY KEY, undo BLOB, receipts BLOB);
CREATE TABLE discarded (tables BLOB);
PRAGMA user_version = {FORMAT_VERSION};
COMMIT;
"""
_OWN_TABLES: Final = frozenset({"origin", "heads", "changes"})
"""All formats have these tables. Two of them identify our file, because damage may have changed a name."""
_SQLITE_MAGIC: Final = b"SQLite format 3\0"
_DAMAGE: Final = (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB, sqlite3.SQLITE_ERROR)
_decode_undo: Final = msgpack.Decoder(dict[bytes, bytes]).decode
_decode_receipt: Final = msgpack.Decoder(Receipt).decode
_split_receipts: Final = msgpack.Decoder(list[Raw]).decode


class SqliteStorage:
    """A `Storage` in an SQLite database. Use `append` and `pop` inside a `transaction`."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database
        self._execute = database.execute
        self._lookup = database.cursor()
        self._checksum: int = self._execute("SELECT checksum FROM origin").fetchone()[0]
        self._head = next(iter(self.last_heads(1)), None)
        self._committed_head = self._head
        self._is_writing = False
        self._thinned_height = 0
        """All heads up to this height have receipts."""
        self._appended = KEPT_HEADS
        """The number of heads that were added since old ones were deleted. The first transaction deletes some."""
        self.discarded = _read_discarded(database)
        """The tables that these replace. They are stored until the rebuild reaches their height, even over restarts."""
        self._counts: dict[tuple[bytes, bytes], int] = {}
        """The number of rows of each table that was counted. SQLite reads every row to count, so `_write_rows` keeps
        these numbers up to date instead.
        """
        self._encoded_receipts = lru_cache(CACHED_BLOCKS)(self._read_receipts)

    def close(self) -> None:
        self._database.close()

    @contextmanager
    def transaction(self, *, only_empty_blocks: bool = False) -> Iterator[None]:
        """Store the blocks that are appended or removed inside, all or none. After an exception, close the storage.

        only_empty_blocks: whether the caller only appends blocks without transfers. If they change nothing, they stay
            in SQLite's open transaction until a later commit. Reads see them at once.
        """
        if self._head == self._committed_head:
            self._execute("BEGIN")
        elif not self._database.in_transaction:  # SQLite may roll back if a read runs out of memory
            raise sqlite3.OperationalError("the last empty blocks were rolled back")
        # The end of a rebuild is committed, because the next start would otherwise report its result again.
        may_wait = only_empty_blocks and self.discarded is None
        yield
        # The executor turns a MemoryError into a stall, even if it comes from the middle of a write.
        if self._is_writing:
            raise sqlite3.OperationalError("a block was written only in part")
        if not (may_wait and self._can_commit_later()):
            self.commit()

    def _can_commit_later(self) -> bool:
        """Whether the uncommitted blocks are few and have changed nothing. An upgrade can run in an empty block."""
        old, new = self._committed_head, self._head
        if old is None or new is None:
            return False
        return new.digest == old.digest and 0 < new.height - old.height < MAX_UNCOMMITTED_BLOCKS

    def commit(self) -> None:
        """Write the blocks that `transaction` has left uncommitted, if there are any."""
        if not self._database.in_transaction:
            return
        if self._appended >= KEPT_HEADS:
            self._delete_old_heads()
        self._execute("UPDATE origin SET checksum = ?", (self._checksum,))
        self._execute("COMMIT")
        self._committed_head = self._head

    def _delete_old_heads(self) -> None:
        self._appended = 0
        self._execute(f"PRAGMA user_version = {FORMAT_VERSION}")  # release 0.5 cannot read tables with missing heads
        found = self._execute(
            "SELECT height FROM heads ORDER BY height DESC LIMIT 1 OFFSET ?", (KEPT_HEADS,)
        ).fetchone()
        if found is not None:
            old = "FROM heads WHERE height > ? AND height <= ? AND height NOT IN (SELECT height FROM changes)"
            bounds = self._thinned_height, found[0]
            self._checksum -= sum(
                starmap(_block_checksum, self._execute(f"SELECT height, hash_and_digest {old}", bounds))
            )
            self._execute(f"DELETE {old}", bounds)
            self._thinned_height = found[0]

    # --- reading

    def head(self) -> Head | None:
        return self._head

    def head_at(self, height: int) -> Head | None:
        found = self._execute("SELECT hash_and_digest FROM heads WHERE height = ?", (height,)).fetchone()
        return None if found is None else _decode_head(height, found[0])

    def last_heads(self, count: int) -> list[Head]:
        found = self._execute("SELECT height, hash_and_digest FROM heads ORDER BY height DESC LIMIT ?", (count,))
        return list(starmap(_decode_head, found))

    def get(self, key: bytes) -> bytes:
        # `sqlite3` binds a bytearray directly, but first searches for an adapter for bytes.
        found = self._lookup.execute("SELECT value FROM rows WHERE key = ?", (bytearray(key),)).fetchone()
        return found[0] if found else b""

    def scan(self, low: bytes, high: bytes, reverse: bool) -> Iterator[tuple[bytes, bytes]]:
        order = "DESC" if reverse else "ASC"
        return self._execute(
            f"SELECT key, value FROM rows WHERE key >= ? AND key < ? ORDER BY key {order}", (low, high)
        )

    def count(self, low: bytes, high: bytes) -> int:
        if (low, high) not in self._counts:
            found = self._execute("SELECT count(*) FROM rows WHERE key >= ? AND key < ?", (low, high))
            self._counts[low, high] = found.fetchone()[0]
        return self._counts[low, high]

    def receipt(self, height: int, position: int) -> Receipt | None:
        encoded = self._encoded_receipts(height)
        index = bisect_left(encoded, position, key=_position_of)
        receipt = _decode_receipt(encoded[index]) if index < len(encoded) else None
        return receipt if receipt is not None and receipt.position == position else None

    def receipts(self, before: tuple[int, int] | None, limit: int) -> list[Receipt]:
        last, position = before or (sys.maxsize, 0)
        found: list[Receipt] = []
        for (height,) in self._execute("SELECT height FROM changes WHERE height <= ? ORDER BY height DESC", (last,)):
            encoded = self._encoded_receipts(height)
            end = bisect_left(encoded, position, key=_position_of) if height == last else len(encoded)
            found += map(_decode_receipt, reversed(encoded[max(end - limit + len(found), 0) : end]))
            if len(found) == limit:
                break
        return found

    def _read_receipts(self, height: int) -> list[Raw]:
        block = self._execute("SELECT receipts FROM changes WHERE height = ?", (height,)).fetchone()
        return [] if block is None else _split_receipts(block[0])

    # --- writing

    def append(self, changes: BlockChanges) -> None:
        self._is_writing = True
        self._encoded_receipts.cache_clear()
        head = self._head = changes.head
        record = head.height, head.blockhash + head.digest
        self._execute("INSERT INTO heads VALUES (?, ?)", record)
        self._checksum += _block_checksum(*record)
        self._appended += 1
        if self.discarded is not None and head.height >= self.discarded.heads[0].height:
            self._checksum -= _discarded_checksum(self.discarded)
            self._execute("DELETE FROM discarded")
            self.discarded = None
        # Rows change only with a receipt, so most blocks of most chains end here.
        if changes.receipts:
            block = head.height, msgpack.encode(changes.undo), msgpack.encode(changes.receipts)
            self._execute("INSERT INTO changes VALUES (?, ?, ?)", block)
            self._checksum += _block_checksum(*block)
            self._write_rows(changes.rows, changes.undo)
        self._is_writing = False

    def pop(self) -> None:
        head = self._head
        assert head is not None
        self._encoded_receipts.cache_clear()
        self._execute("DELETE FROM heads WHERE height = ?", (head.height,))
        self._checksum -= _block_checksum(head.height, head.blockhash + head.digest)
        block = self._execute("SELECT height, undo, receipts FROM changes WHERE height = ?", (head.height,)).fetchone()
        if block is not None:
            undo = _decode_undo(block[1])
            self._execute("DELETE FROM changes WHERE height = ?", (head.height,))
            self._checksum -= _block_checksum(*block)
            self._write_rows(undo, {key: self.get(key) for key in undo})
        self._head = next(iter(self.last_heads(1)), None)
        self._thinned_height = min(self._thinned_height, self._head.height if self._head else 0)

    def _write_rows(self, new: dict[bytes, bytes], old: dict[bytes, bytes]) -> None:
        """Replace the `old` values of some rows by their `new` values. An empty value stands for no row."""
        written = [row for row in new.items() if row[1]]
        # Writing in key order visits each page once.
        records = [(bytearray(key), bytearray(value)) for key, value in sorted(written)]
        self._database.executemany("INSERT OR REPLACE INTO rows VALUES (?, ?)", records)
        self._database.executemany("DELETE FROM rows WHERE key = ?", [(key,) for key in new if not new[key]])
        for low, high in self._counts:
            self._counts[low, high] += sum([bool(new[key]) - bool(old[key]) for key in new if low <= key < high])
        self._checksum += _rows_checksum(written) - _rows_checksum([row for row in old.items() if row[1]])


def _decode_head(height: int, record: bytes) -> Head:
    return Head(height, record[:HASH_BYTES], record[HASH_BYTES:])


def _position_of(receipt: Raw) -> int:
    return _decode_receipt(receipt).position


def _block_checksum(height: int, *values: bytes) -> int:
    return crc32(b"".join(values), height)


def _rows_checksum(rows: Iterable[tuple[bytes, bytes]]) -> int:
    return sum(map(crc32, starmap(add, rows)))


def _discarded_checksum(discarded: Discarded | None) -> int:
    return 0 if discarded is None else crc32(msgpack.encode(discarded))


def _read_discarded(database: sqlite3.Connection) -> Discarded | None:
    has_table = database.execute("SELECT 1 FROM sqlite_master WHERE name = 'discarded'").fetchone()
    found = has_table and database.execute("SELECT tables FROM discarded").fetchone()
    return msgpack.decode(found[0], type=Discarded) if found else None


def open_storage(
    path: Path,
    genesis_hash: bytes,
    versions: Sequence[Version],
    before_discard: Callable[[Discarded], None] = lambda discarded: None,
) -> SqliteStorage:
    """Open the tables that a list of versions has computed on one network, or create empty ones.

    before_discard: is called before tables of the same network with another origin are discarded.

    Raises OSError or sqlite3.Error if the disk fails, and FileExistsError if a user's file is in the way.
    """
    _prepare_directory(path)
    origin = _describe_origin(versions)
    stored, discarded = _read_origin(path), None
    if stored == (genesis_hash, origin):
        return SqliteStorage(_connect(path))
    if stored is None and path.exists():
        print(f"{path} is damaged or has another format, so it is rebuilt", file=sys.stderr)
    elif stored is not None and stored[0] == genesis_hash:
        discarded = _describe_discarded(path, stored[1], versions)
    if discarded is not None:
        before_discard(discarded)
    _create(path, genesis_hash, origin, discarded)
    return SqliteStorage(_connect(path))


def _describe_origin(versions: Sequence[Version]) -> str:
    """Returns the runtime and each version, separated by slashes."""
    runtime = f"rules {RULES_VERSION}, Python {sys.version_info.major}.{sys.version_info.minor}"
    return "/".join([runtime, *(f"{each.height} {each.file_sha256} {each.file_name}" for each in versions)])


def _describe_discarded(path: Path, old_origin: str, versions: Sequence[Version]) -> Discarded | None:
    """Returns what a rebuild must be compared with, or None if the stored tables have executed no block."""
    with closing(SqliteStorage(_connect(path))) as old:
        unfinished, heads = old.discarded, last_heads(old)
    if unfinished is not None:  # these tables are a rebuild themselves
        has_new_files = _has_other_versions(old_origin, versions, unfinished.heads[0].height)
        return Discarded(unfinished.heads, unfinished.has_new_files or has_new_files)
    if not heads:
        return None
    is_same_runtime = old_origin.partition("/")[0] == _describe_origin([])
    return Discarded(heads, is_same_runtime or _has_other_versions(old_origin, versions, heads[0].height))


def _has_other_versions(old_origin: str, versions: Sequence[Version], height: int) -> bool:
    """Returns True if the versions up to a height have changed. A later one cannot give old blocks other results."""
    applied = [each for each in versions if each.height <= height]
    if "/" not in old_origin:  # release 0.4
        return [old_origin] != [each.file_sha256 for each in applied]
    old = [each for each in old_origin.split("/")[1:] if int(each.partition(" ")[0]) <= height]
    return old != _describe_origin(applied).split("/")[1:]


def _create(path: Path, genesis_hash: bytes, origin: str, discarded: Discarded | None) -> None:
    """Replace a database by an empty one in one step, so that a crash cannot lose `discarded`."""
    require_own(path)
    new = path.with_name(f"{path.name}.new")
    for file in _database_files(new):
        file.unlink(missing_ok=True)
    with closing(_connect(new)) as database:
        database.executescript(_SCHEMA)
        database.execute("INSERT INTO origin VALUES (?, ?, ?)", (genesis_hash, origin, _discarded_checksum(discarded)))
        if discarded is not None:
            database.execute("INSERT INTO discarded VALUES (?)", (msgpack.encode(discarded),))
    for file in _database_files(path)[:-1]:
        file.unlink(missing_ok=True)
    new.replace(path)
    sync_directory(path.parent)


def _connect(path: Path) -> sqlite3.Connection:
    require_own(path)
    create_for_owner(path)  # SQLite gives its journals the owner of this file
    database = sqlite3.connect(path, isolation_level=None)
    try:
        # An exclusive lock saves system calls in each read. NORMAL may lose the last blocks in a power cut, which are
        # then executed again.
        for pragma in ("locking_mode = EXCLUSIVE", "journal_mode = WAL", "synchronous = NORMAL"):
            database.execute(f"PRAGMA {pragma}")
        database.execute(f"PRAGMA cache_size = -{CACHE_KB}")
        database.execute(f"PRAGMA journal_size_limit = {MAX_LOG_BYTES}")
    except BaseException:
        database.close()
        raise
    return database


def _read_origin(path: Path) -> tuple[bytes, str] | None:
    """Check a database. Returns its genesis hash and its origin, or None if it is damaged or has another format."""
    if not path.is_file():
        return None
    try:
        with closing(_connect(path)) as database:
            execute = database.execute
            if execute("PRAGMA user_version").fetchone() not in ((1,), (FORMAT_VERSION,)):
                return None
            if execute("PRAGMA integrity_check(1)").fetchone() != ("ok",):
                return None
            genesis_hash, origin, checksum = execute("SELECT * FROM origin").fetchone()
            checksum -= _discarded_checksum(_read_discarded(database))
            checksum -= _rows_checksum(execute("SELECT key, value FROM rows"))
            checksum -= sum(starmap(_block_checksum, execute("SELECT height, hash_and_digest FROM heads")))
            checksum -= sum(starmap(_block_checksum, execute("SELECT height, undo, receipts FROM changes")))
    except TypeError, ValueError, DecodeError:  # damage has changed the type of a value, or the number of values
        return None
    except sqlite3.DatabaseError as error:
        # The low byte is the primary code. An error without a code comes from Python, for text that is not UTF-8.
        if getattr(error, "sqlite_errorcode", sqlite3.SQLITE_CORRUPT) & 0xFF in _DAMAGE:
            return None
        raise
    return None if checksum or not isinstance(origin, str) else (genesis_hash, origin)


def _prepare_directory(path: Path) -> None:
    """Create the directory of a database. Raises FileExistsError if something that is not ours is in the way."""
    if path.parent.is_file():
        raise _make_foreign_error(path.parent)
    make_directory(path.parent)
    for file in _database_files(path):
        if file.is_dir():
            raise _make_foreign_error(file)
    if not path.is_file() or not path.stat().st_size:
        return
    with path.open("rb") as opened:
        is_database = opened.read(len(_SQLITE_MAGIC)) == _SQLITE_MAGIC
    if not is_database:  # nothing shows whether it is our damaged file or the user's, so it is kept
        require_own(path)
        kept = path.rename(numbered_path(path.with_name(f"{path.name}.damaged")))
        print(f"{path} is damaged or has another format, so it is rebuilt. It is kept as {kept}", file=sys.stderr)
    elif _is_foreign_database(path):
        raise _make_foreign_error(path)


def has_own_tables(path: Path) -> bool:
    """Returns True if a file is a readable database with our tables."""
    names = _read_table_names(path) if path.is_file() else None
    return names is not None and len(names & _OWN_TABLES) >= 2


def _is_foreign_database(path: Path) -> bool:
    """Returns True if a readable database lacks our tables. `_read_origin` judges a damaged one."""
    return not has_own_tables(path) and _read_table_names(path) is not None


def _read_table_names(path: Path) -> set[str] | None:
    """Returns None if the database is damaged. It is opened so that SQLite writes nothing."""
    try:
        with closing(sqlite3.connect(f"{path.absolute().as_uri()}?immutable=1", uri=True)) as database:
            return {name for (name,) in database.execute("SELECT name FROM sqlite_master")}
    except sqlite3.DatabaseError, ValueError:
        return None


def _make_foreign_error(path: Path) -> FileExistsError:
    return FileExistsError(errno.EEXIST, f"{path} is not pychain's, but the tables need its name; move it away")


def _database_files(path: Path) -> list[Path]:
    """Returns the files of a database. The main file is last, so that removing them never leaves a log without it."""
    return [Path(f"{path}{suffix}") for suffix in ("-wal", "-shm", "-journal", "")]
