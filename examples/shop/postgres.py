"""A minimal PostgreSQL client, because the official Python image has no driver and the example builds no image.

It has SCRAM authentication and statements with text parameters, and no TLS. Use psycopg in your own application.
"""

import base64
import hashlib
import hmac
import os
import select
import socket
import struct


class Error(Exception):
    """The server reported an error. The connection must be closed."""


class Unavailable(Error):
    """The server is starting or shutting down."""


class Connection:
    def __init__(self, host, user, password, database, timeout):
        self.socket = socket.create_connection((host, 5432), timeout)
        self.reader = self.socket.makefile("rb")
        try:
            options = f"user\0{user}\0database\0{database}\0client_encoding\0UTF8\0\0".encode()
            self.socket.sendall(message(b"", struct.pack("!HH", 3, 0) + options))
            self.authenticate(password)
            self.results()
        except Exception:
            self.close()
            raise

    def close(self):
        self.reader.close()
        self.socket.close()

    def usable(self):
        """Reports whether an idle connection is still open: the server writes to one only to end it."""
        return not select.select([self.socket], [], [], 0)[0]

    def query(self, sql, *args):
        """Runs a statement with the parameters $1, $2, ... and returns its rows once it is committed."""
        values = b"".join(struct.pack("!i", len(value)) + value for value in map(str.encode, args))
        self.socket.sendall(
            message(b"P", b"\0" + sql.encode() + b"\0" + struct.pack("!H", 0))  # Parse
            + message(b"B", b"\0\0" + struct.pack("!HH", 0, len(args)) + values + struct.pack("!H", 0))  # Bind
            + message(b"E", b"\0" + struct.pack("!i", 0))  # Execute
            + message(b"S", b"")  # Sync
        )
        return self.results()

    def results(self):
        rows = []
        while True:
            kind, body = self.receive()
            if kind == b"Z":  # ReadyForQuery
                return rows
            if kind == b"D":  # DataRow
                rows.append(list(columns(body)))

    def receive(self):
        kind, length = struct.unpack("!ci", self.read(5))
        body = self.read(length - 4)
        if kind == b"E":  # ErrorResponse
            fields = {field[:1]: field[1:] for field in body.decode(errors="replace").split("\0")}
            raise (Unavailable if fields["C"].startswith("57P") else Error)(fields["M"])
        return kind, body

    def read(self, size):
        data = self.reader.read(size)
        if len(data) < size:
            raise ConnectionError("the server closed the connection")
        return data

    def challenge(self, step):
        kind, body = self.receive()
        if kind != b"R" or body[:4] != struct.pack("!i", step):
            raise Error("the server does not use SCRAM-SHA-256 authentication")
        return body[4:].decode()

    def authenticate(self, password):
        """SCRAM-SHA-256 without channel binding, as in RFC 5802 and RFC 7677."""
        self.challenge(10)
        nonce = os.urandom(18).hex()
        first = f"n=,r={nonce}"
        initial = f"n,,{first}".encode()
        self.socket.sendall(message(b"p", b"SCRAM-SHA-256\0" + struct.pack("!i", len(initial)) + initial))

        answer = self.challenge(11)
        server = dict(part.split("=", 1) for part in answer.split(","))
        salted = hashlib.pbkdf2_hmac("sha256", password.encode(), base64.b64decode(server["s"]), int(server["i"]))
        final = f"c=biws,r={server['r']}"
        exchange = f"{first},{answer},{final}".encode()
        key = sign(salted, b"Client Key")
        proof = bytes(a ^ b for a, b in zip(key, sign(hashlib.sha256(key).digest(), exchange)))
        self.socket.sendall(message(b"p", final.encode() + b",p=" + base64.b64encode(proof)))

        signature = base64.b64encode(sign(sign(salted, b"Server Key"), exchange)).decode()
        if self.challenge(12) != f"v={signature}" or not server["r"].startswith(nonce):
            raise Error("the server did not prove that it knows the password")


def message(kind, body):
    return kind + struct.pack("!i", len(body) + 4) + body


def sign(key, data):
    return hmac.digest(key, data, "sha256")


def columns(row):
    offset = 2
    while offset < len(row):
        (length,) = struct.unpack_from("!i", row, offset)
        offset += 4
        yield None if length < 0 else row[offset : offset + length].decode()
        offset += max(length, 0)
