"""Stores uploads in an S3 bucket. No replica keeps a file, so any of them can serve it."""

import os
import uuid

import boto3
from flask import Flask, Response, abort, request, send_file

app = Flask(__name__)
app.config["MAX_CONTENT_LENGTH"] = 100 * 1024 * 1024
bucket = os.environ["S3_BUCKET"]
s3 = boto3.client("s3", endpoint_url=os.environ["S3_ENDPOINT"])
# With --preload, gunicorn listens only after this check, so a wrong key or bucket fails the deployment.
s3.put_object(Bucket=bucket, Key="write-check", Body=b"")


@app.post("/files")
def upload() -> tuple[str, int]:
    name = str(uuid.uuid4())  # never the client's file name
    s3.upload_fileobj(request.files["file"], bucket, name)
    return f"/files/{name}\n", 201


@app.get("/files/<uuid:name>")
def download(name: uuid.UUID) -> Response:
    try:
        stored = s3.get_object(Bucket=bucket, Key=str(name))
    except s3.exceptions.NoSuchKey:
        abort(404)
    # As an attachment, an uploaded page cannot run scripts on this site.
    return send_file(stored["Body"], mimetype="application/octet-stream", as_attachment=True, download_name=str(name))
