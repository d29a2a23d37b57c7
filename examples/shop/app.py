"""The shop's web application: POST /orders stores an order, GET / counts them, GET /health is the health check."""

import http.server
import json
import os
import queue
import signal
import socketserver
import sys
import time

import postgres

RELEASE = os.environ["RELEASE"]
MAX_ITEM = 1000  # bytes
TIMEOUT = 10  # seconds

with open("/run/secrets/shop_db_password", encoding="utf-8") as file:
    PASSWORD = file.read().rstrip("\n")

idle = queue.SimpleQueue()  # open connections to the database


def connection():
    """Returns an idle connection, or a new one."""
    while True:
        try:
            db = idle.get_nowait()
        except queue.Empty:
            return postgres.Connection("db", "shop", PASSWORD, "shop", TIMEOUT)
        if db.usable():
            return db
        db.close()


def query(sql, *args):
    """Runs and commits a statement, and returns the first value of its result."""
    db = connection()
    try:
        rows = db.query(sql, *args)
    except Exception:
        db.close()
        raise
    idle.put(db)
    return rows[0][0]


class Handler(http.server.BaseHTTPRequestHandler):
    timeout = TIMEOUT

    def do_GET(self):
        if self.path == "/health":
            # Independent of the database: restarting this task would not bring the database back.
            self.reply(200)
        elif self.path == "/":
            self.reply_with(200, "orders", "SELECT count(*) FROM orders")
        else:
            self.reply(404, error="not found")

    def do_POST(self):
        length = self.headers.get("Content-Length", "")
        if self.path != "/orders":
            self.reply(404, error="not found")
        elif not length.isdecimal() or not 0 < int(length) <= MAX_ITEM:
            self.reply(400, error=f"the body must name an item in 1 to {MAX_ITEM} bytes")
        else:
            item = self.rfile.read(int(length)).decode(errors="replace")
            self.reply_with(201, "order", "INSERT INTO orders (item) VALUES ($1) RETURNING id", item)

    def reply_with(self, status, key, sql, *args):
        try:
            value = query(sql, *args)
        except (OSError, postgres.Error) as error:
            print(f"{self.command} {self.path}: {error}", file=sys.stderr)
            self.reply(503, error="the database request failed")
        else:
            self.reply(status, **{key: int(value)})

    def reply(self, status, **fields):
        body = json.dumps({**fields, "release": RELEASE}).encode() + b"\n"
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_request(self, code="-", size="-"):
        pass  # the router has the access log


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = 128


def wait_for_database():
    """Waits while the database is away. A wrong password or schema is fatal, so that such a release fails."""
    while True:
        try:
            query("SELECT count(*) FROM orders WHERE false")
            return
        except (OSError, postgres.Unavailable) as error:
            print(f"waiting for the database: {error}", file=sys.stderr)
            time.sleep(1)
        except postgres.Error as error:
            sys.exit(f"cannot use the database: {error}")


def main():
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    wait_for_database()
    with Server(("", 8000), Handler) as server:  # leaving the block waits for requests in progress
        print(f"release {RELEASE} listens on port 8000")
        server.serve_forever()


if __name__ == "__main__":
    main()
