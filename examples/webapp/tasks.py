"""The worker, the migration and the nightly job. The argument selects one."""

import hashlib
import pathlib
import sys
import time

import psycopg2
from psycopg2 import sql

import database

UPLOADS = pathlib.Path("/uploads")


def work() -> None:
    """Computes the checksums of new uploads, and outlasts outages of the database."""
    while True:
        try:
            with database.transaction() as cursor:
                cursor.execute("SELECT id FROM uploads WHERE sha256 IS NULL FOR UPDATE SKIP LOCKED")
                for (number,) in cursor.fetchall():
                    checksum = hashlib.sha256((UPLOADS / str(number)).read_bytes()).hexdigest()
                    cursor.execute("UPDATE uploads SET sha256 = %s WHERE id = %s", (checksum, number))
                    print(f"processed upload {number}")
        except (psycopg2.Error, FileNotFoundError) as error:
            print(error, file=sys.stderr)
        time.sleep(2)


def clean() -> None:
    """Deletes the uploads that are older than 30 days."""
    with database.transaction() as cursor:
        cursor.execute("DELETE FROM uploads WHERE created < now() - interval '30 days' RETURNING id")
        numbers = cursor.fetchall()
    for (number,) in numbers:
        (UPLOADS / str(number)).unlink(missing_ok=True)
    print(f"deleted {len(numbers)} uploads")


def migrate() -> None:
    """Creates the role app, which has the privileges, its member in the secret db_login, and the schema."""
    role, password = database.login()
    with database.transaction(("postgres", database.secret("db_admin_password"))) as cursor:
        cursor.execute("SELECT rolname FROM pg_roles")
        roles = {name for (name,) in cursor.fetchall()}
        if "app" not in roles:
            cursor.execute("CREATE ROLE app")
        if role not in roles:
            cursor.execute(sql.SQL("CREATE ROLE {} LOGIN PASSWORD %s IN ROLE app").format(sql.Identifier(role)), (password,))
        cursor.execute(pathlib.Path("schema.sql").read_text(encoding="utf-8"))


if __name__ == "__main__":
    {"work": work, "clean": clean, "migrate": migrate}[sys.argv[1]]()
