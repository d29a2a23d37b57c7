"""The web service: it stores uploads, and serves them."""

import pathlib

import flask

import database

RELEASE = "1"
UPLOADS = pathlib.Path("/uploads")

app = flask.Flask(__name__)
app.config["MAX_CONTENT_LENGTH"] = 10 << 20


@app.get("/health")
def health():
    # Independent of the database: restarting this task would not bring the database back.
    return ""


@app.get("/")
def summary():
    with database.transaction() as cursor:
        cursor.execute("SELECT count(*), count(sha256) FROM uploads")
        uploads, processed = cursor.fetchone()
    return {"release": RELEASE, "uploads": uploads, "processed": processed}


@app.post("/uploads")
def upload():
    content = flask.request.get_data()
    with database.transaction() as cursor:
        cursor.execute("INSERT INTO uploads DEFAULT VALUES RETURNING id")
        (number,) = cursor.fetchone()
        (UPLOADS / str(number)).write_bytes(content)
    return {"id": number}, 201


@app.get("/uploads/<int:number>")
def download(number: int):
    return flask.send_from_directory(UPLOADS, str(number), mimetype="application/octet-stream")
