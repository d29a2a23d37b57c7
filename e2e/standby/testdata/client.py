"""Runs the statements of writer.sh on SQLite, or on a file that is written only through mmap."""
import mmap
import os
import re
import sys
from collections.abc import Callable, Iterable

Execute = Callable[[str], Iterable[tuple[object, ...]]]


def open_sqlite() -> Execute:
    import sqlite3

    db = sqlite3.connect("/data/db", isolation_level=None)
    db.execute("PRAGMA journal_mode = WAL")
    db.execute("PRAGMA wal_autocheckpoint = 50")
    return db.execute


def open_mapped() -> Execute:
    """Consecutive rows are far apart in the file, so that a copy from several instants has gaps."""
    size, capacity = int(os.environ.get("MEBIBYTES", "8")) << 20, 1 << 16
    fd = os.open("/data/db", os.O_RDWR | os.O_CREAT)
    cells = size // 8
    places = [n * 40503 % capacity * (cells // capacity) for n in range(capacity)]
    while os.lseek(fd, 0, os.SEEK_END) < size:
        os.write(fd, os.urandom(1 << 20))
    words = memoryview(mmap.mmap(fd, size)).cast("Q")

    def execute(statement: str) -> list[tuple[object, ...]]:
        if insert := re.match(r"INSERT INTO t VALUES \((\d+)", statement):
            words[places[int(insert[1])]] = int(insert[1])
            return []
        if select := re.match(r"SELECT (\d+)", statement):
            return [(select[1],)]
        if statement.startswith("CREATE"):
            return []
        rows = [n for n in range(1, capacity) if words[places[n]] == n]
        if statement.startswith("PRAGMA"):
            return [("ok" if len(rows) == max(rows, default=0) else "gaps",)]
        return [(len(rows), max(rows, default=0))]

    return execute


run = open_sqlite() if sys.argv[1] == "sqlite" else open_mapped()
for line in sys.stdin:
    for row in run(line):
        print(*row)
