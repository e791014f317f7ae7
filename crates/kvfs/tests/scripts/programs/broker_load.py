"""Sends many small puts to a bucket that everybody may write. boto3 would take the cores from the servers."""

import concurrent.futures
import contextlib
import json
import socket
import time

CONNECTIONS = 16


def create_open_bucket(s3, bucket):
    s3.create_bucket(Bucket=bucket)
    statement = dict(Effect="Allow", Principal={"AWS": ["*"]}, Action=["s3:PutObject"])
    statement["Resource"] = [f"arn:aws:s3:::{bucket}/*"]
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps(dict(Version="2012-10-17", Statement=[statement])))


class Connection:
    """A connection to one of several servers. `failures` counts the puts that it had to repeat."""

    def __init__(self, addresses, nth):
        self.addresses, self.nth, self.socket, self.failures = addresses, nth, None, 0

    def put(self, path, size=0):
        """Repeats a put, each time at the next server, until it is acknowledged."""
        deadline = time.monotonic() + 120
        while True:
            try:
                response = self.request(path, size)
            except OSError as error:
                response = repr(error).encode()
            if response.startswith(b"HTTP/1.1 200"):
                return
            assert time.monotonic() < deadline, (path, response)
            self.close()
            self.nth += 1
            self.failures += 1
            time.sleep(0.1)

    def request(self, path, size):
        address = self.addresses[self.nth % len(self.addresses)]
        if not self.socket:
            self.socket = socket.create_connection(tuple(address.split(":")), timeout=120)
        self.socket.sendall(
            f"PUT /{path} HTTP/1.1\r\nHost: {address}\r\nContent-Length: {size}\r\n\r\n".encode() + bytes(size)
        )
        # The response to a successful put has no body.
        response = b""
        while b"\r\n\r\n" not in response:
            if not (piece := self.socket.recv(4096)):
                raise ConnectionResetError
            response += piece
        return response

    def close(self):
        if self.socket:
            self.socket.close()
        self.socket = None


def in_parallel(addresses, work):
    """Calls `work` with each of the connections, in a thread of its own. Returns the sum of their failures."""

    def run(nth):
        with contextlib.closing(Connection(addresses, nth)) as connection:
            work(connection)
            return connection.failures

    with concurrent.futures.ThreadPoolExecutor(CONNECTIONS) as pool:
        return sum(pool.map(run, range(CONNECTIONS)))


def wait_for_count(broker, stream, count):
    """Waits until a stream has this many messages, for as long as it grows."""
    last, deadline = None, None
    while (now := broker.count(stream)) < count:
        if now != last:
            last, deadline = now, time.monotonic() + 120
        assert time.monotonic() < deadline, f"{stream} stays at {now} of {count} messages"
        time.sleep(0.05)
