"""Connections to the database."""

import contextlib
import pathlib

import psycopg2


def secret(name: str) -> str:
    return pathlib.Path("/run/secrets", name).read_text(encoding="utf-8").strip()


def login() -> tuple[str, str]:
    """Returns the application's role and its password."""
    role, password = secret("db_login").split(":", 1)
    return role, password


@contextlib.contextmanager
def transaction(credentials: tuple[str, str] | None = None):
    """Yields a cursor, and commits unless the block raises an exception."""
    role, password = credentials or login()
    connection = psycopg2.connect(host="db", dbname="app", user=role, password=password, connect_timeout=15)
    with contextlib.closing(connection), connection, connection.cursor() as cursor:
        yield cursor
