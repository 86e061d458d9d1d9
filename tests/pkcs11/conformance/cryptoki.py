"""A minimal PKCS#11 binding. Like OpenStack Barbican, it calls the functions by their exported names."""

import ctypes as c
import os

import PyKCS11 as p11

P256 = bytes.fromhex("06082a8648ce3d030107")


class Refused(Exception):
    """Carries the name of a return code."""


def words(*values):
    """A structure of CK_ULONGs and pointers, which keeps its targets alive."""
    targets = [buffer(it) if isinstance(it, bytes) else it for it in values]
    array = (c.c_ulong * len(values))(*(it if isinstance(it, int) else c.addressof(it) for it in targets))
    array.targets = targets
    return array


def buffer(data):
    return c.create_string_buffer(data, len(data))


def entry(number, value):
    """The three words of a CK_ATTRIBUTE or CK_MECHANISM."""
    if value is None:
        return number, 0, 0
    if isinstance(value, bool):
        value = bytes([value])
    if isinstance(value, bytes):
        value = buffer(value)
    elif isinstance(value, int):
        value = words(value)
    return number, value, c.sizeof(value)


def mechanism(name, parameter=None):
    return words(*entry(getattr(p11, f"CKM_{name}") if isinstance(name, str) else name, parameter))


def gcm(iv, tag_bits=128):
    return mechanism("AES_GCM", words(iv, len(iv), 8 * len(iv), 0, 0, tag_bits))


def template(*pairs, **attributes):
    pairs = [*pairs, *attributes.items()]
    entries = [entry(getattr(p11, f"CKA_{name}") if isinstance(name, str) else name, it) for name, it in pairs]
    return words(*(word for it in entries for word in it)), len(pairs)


class Token:
    """A logged-in session. `token.Sign(...)` calls `C_Sign(session, ...)`."""

    def __init__(self, path=None, pin=None):
        self.library = c.CDLL(path or os.environ["MODULE"])
        self.pin = (pin or os.environ["PIN"]).encode()

    def __enter__(self):
        self.call("Initialize", None)
        slots = words(*[0] * 8)
        self.call("GetSlotList", 1, slots, words(8))
        self.slot = slots[0]
        self.open()
        self.Login(p11.CKU_USER, self.pin)
        return self

    def __exit__(self, *_):
        self.call("Finalize", None)

    def __getattr__(self, name):
        return lambda *arguments: self.call(name, self.session, *arguments)

    def call(self, name, *arguments):
        """Bytes are passed as a pointer and a length."""
        flat = [part for it in arguments for part in ((it, len(it)) if isinstance(it, bytes) else (it,))]
        code = getattr(self.library, f"C_{name}")(*(c.c_ulong(it) if isinstance(it, int) else it for it in flat))
        if code:
            raise Refused(p11.CKR.get(code, hex(code)).removeprefix("CKR_"))

    def open(self, flags=p11.CKF_SERIAL_SESSION | p11.CKF_RW_SESSION):
        session = words(0)
        self.call("OpenSession", self.slot, flags, None, None, session)
        self.session = session[0]

    def output(self, name, *arguments, size=4096):
        output, length = buffer(bytes(size)), words(size)
        self.call(name, self.session, *arguments, output, length)
        return output.raw[: length[0]]

    def once(self, name, algorithm, key, data):
        self.call(f"{name}Init", self.session, algorithm, key)
        return self.output(name, data)

    def new(self, name, *arguments, **attributes):
        handle = words(0)
        self.call(name, self.session, *arguments, *template(**attributes), handle)
        return handle[0]

    def secret(self, **attributes):
        usages = dict.fromkeys(["ENCRYPT", "DECRYPT", "SIGN", "VERIFY", "WRAP", "UNWRAP", "EXTRACTABLE"], True)
        key = {"CLASS": p11.CKO_SECRET_KEY, "KEY_TYPE": p11.CKK_AES, "VALUE": bytes(range(32)), "SENSITIVE": True}
        return self.new("CreateObject", **(usages | key | attributes))

    def data(self, **attributes):
        return self.new("CreateObject", CLASS=p11.CKO_DATA, VALUE=b"old", **attributes)

    def pair(self, curve=P256, **private):
        handles = words(0), words(0)
        self.GenerateKeyPair(mechanism("EC_KEY_PAIR_GEN"), *template(EC_PARAMS=curve), *template(**private), *handles)
        return handles[0][0], handles[1][0]

    def get(self, handle, name, size=4096):
        value = buffer(bytes(size))
        wanted, count = template((name, value))
        self.GetAttributeValue(handle, wanted, count)
        return value.raw[: wanted[2]]

    def set(self, handle, **attributes):
        self.SetAttributeValue(handle, *template(**attributes))

    def flags(self, handle, names):
        """Those of the named Boolean attributes that are set."""
        return " ".join(name for name in names.split() if self.get(handle, name) == b"\1")

    def next(self, most=64):
        """The next handles of the active search."""
        handles, count = words(*[0] * most), words(0)
        self.FindObjects(handles, most, count)
        return handles[: count[0]]

    def find(self, *pairs, **attributes):
        self.FindObjectsInit(*template(*pairs, **attributes))
        handles = self.next()
        self.FindObjectsFinal()
        return handles

    def count(self, *pairs, **attributes):
        return len(self.find(*pairs, **attributes))
