"""Servers that only note who calls, and the installed libpq as a caller."""

import contextlib
import ctypes
import os
import socket
import struct
import threading
from unittest import mock

PROTOCOL_3 = 3


class Option(ctypes.Structure):
    _fields_ = [*((it, ctypes.c_char_p) for it in ("keyword", "envvar", "compiled", "val", "label", "dispchar")), ("size", ctypes.c_int)]


class Libpq:
    def __init__(self):
        self.library = ctypes.CDLL("libpq.so.5")
        self.library.PQconnectdb.restype = ctypes.c_void_p
        self.library.PQconninfo.restype = ctypes.POINTER(Option)

    def connect(self, url, variables):
        """Returns the parameters that libpq has taken from the URL, the service file and the environment."""
        with mock.patch.dict(os.environ, variables):
            connection = ctypes.c_void_p(self.library.PQconnectdb(url.encode()))
        options, found = self.library.PQconninfo(connection), {}
        for option in options:
            if not option.keyword:
                break
            found[option.keyword.decode()] = (option.val or b"").decode()
        self.library.PQconninfoFree(options)
        self.library.PQfinish(connection)
        return found

    def destinations(self, url, variables):
        """The address or else the name of each host, where an empty one is the default socket. Nothing is sent: libpq refuses the mode first."""
        found = self.connect(url, variables | {"PGSSLMODE": "invalid"})
        names, addresses = found["host"].split(","), found["hostaddr"].split(",")
        return [address or names[min(index, len(names) - 1)] for index, address in enumerate(addresses)] if found["hostaddr"] else names


class Listeners(contextlib.ExitStack):
    """One server on each port of each address or directory. Each says that it is starting up, which makes libpq try the next host."""

    def __init__(self, hosts, ports):
        super().__init__()
        self.calls = set()
        for host in hosts:
            for port in ports:
                is_directory = host.startswith("/")
                listener = self.enter_context(socket.socket(socket.AF_UNIX if is_directory else socket.AF_INET))
                listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                listener.bind(f"{host}/.s.PGSQL.{port}" if is_directory else (host, port))
                listener.listen()
                self.callback(listener.shutdown, socket.SHUT_RDWR)
                threading.Thread(target=self.serve, args=(listener, host, port), daemon=True).start()

    def serve(self, listener, host, port):
        with contextlib.suppress(OSError):
            while True:
                with listener.accept()[0] as connection:
                    self.answer(connection, host, port)

    def answer(self, connection, host, port):
        while header := connection.recv(8, socket.MSG_WAITALL):
            length, major, _ = struct.unpack("!IHH", header)
            if major != PROTOCOL_3:
                connection.sendall(b"N")
                continue
            words = connection.recv(length - 8, socket.MSG_WAITALL).decode().split("\0")
            startup = dict(zip(words[::2], words[1::2], strict=False))
            self.calls.add((host, port, startup["database"], startup["user"]))

            error = b"SFATAL\0C57P03\0Mstarting up\0\0"
            connection.sendall(b"E" + struct.pack("!I", len(error) + 4) + error)
            return

    def take(self):
        """The server, database and user of each call since the last time."""
        calls, self.calls = self.calls, set()
        return calls
