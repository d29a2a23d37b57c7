"""A list of notes: POST / adds one, and GET / shows all."""

import contextlib
import os

import flask
import psycopg2

TITLE = "Notes"

app = flask.Flask(__name__)
app.config["MAX_CONTENT_LENGTH"] = 10_000


@contextlib.contextmanager
def transaction():
    """Yields a cursor, and commits unless the block raises an exception."""
    connection = psycopg2.connect(os.environ["DATABASE_URL"], connect_timeout=15)
    with contextlib.closing(connection), connection, connection.cursor() as cursor:
        yield cursor


@app.get("/health")
def health() -> str:
    return ""


@app.get("/")
def show() -> flask.Response:
    with transaction() as cursor:
        cursor.execute("SELECT text FROM notes ORDER BY id")
        notes = "".join(f"- {text}\n" for (text,) in cursor.fetchall())
    return flask.Response(f"{TITLE}\n{notes}", mimetype="text/plain")


@app.post("/")
def add() -> tuple[str, int]:
    with transaction() as cursor:
        cursor.execute("INSERT INTO notes (text) VALUES (%s)", (flask.request.get_data(as_text=True),))
    return "", 201
