"""Connections that a test holds itself, made from the network of a host."""

import concurrent.futures
import contextlib
import http.client
import socket

from mesh import PATIENCE


def dial(host, address, port, seconds=PATIENCE):
    """A socket stays in the namespace of the thread that made it."""

    def connect():
        host.enter()
        return socket.create_connection((address, port), seconds)

    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        return thread.submit(connect).result()


def read_all(s, send=b""):
    """What arrives until the peer closes or resets the connection. A timeout is an error."""
    got = b""
    with contextlib.suppress(ConnectionError):
        s.sendall(send)
        while part := s.recv(65536):
            got += part
    return got


def echoes(s):
    """Does a connection to an application that echoes still work?"""
    try:
        s.sendall(b"\0")
        return s.recv(1) == b"\0"
    except OSError:
        return False


def get(s, host):
    """The status of a request on this connection, or 0 without a response."""
    try:
        s.sendall(f"GET / HTTP/1.1\r\nhost: {host}\r\n\r\n".encode())
        response = http.client.HTTPResponse(s)
        response.begin()
        response.read()
        return response.status
    except (OSError, http.client.HTTPException):
        return 0
