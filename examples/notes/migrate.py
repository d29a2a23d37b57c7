"""Applies the files in migrations/ that the database has not had yet, in one transaction."""

import pathlib

from app import transaction

with transaction() as cursor:
    cursor.execute("CREATE TABLE IF NOT EXISTS migrations (name text PRIMARY KEY)")
    for path in sorted(pathlib.Path("migrations").glob("*.sql")):
        cursor.execute("INSERT INTO migrations VALUES (%s) ON CONFLICT DO NOTHING", (path.name,))
        if cursor.rowcount:
            cursor.execute(path.read_text(encoding="utf-8"))
            print("applied", path.name)
