"""Converts standard input between CNG's formats and OpenSSL's: blobs.py pem | der-signature | ec-key | BLOB_TYPE."""

import struct
import sys

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa, utils

CURVES = {32: ec.SECP256R1(), 48: ec.SECP384R1(), 66: ec.SECP521R1()}


def public_key(blob):
    if blob[:4] == b"RSA1":
        end = 24 + struct.unpack_from("<I", blob, 8)[0]
        return rsa.RSAPublicNumbers(int.from_bytes(blob[24:end]), int.from_bytes(blob[end:])).public_key()
    return ec.EllipticCurvePublicKey.from_encoded_point(CURVES[blob[4]], b"\4" + blob[8:])


def to_blob(key, kind):
    private, size = key.private_numbers(), (key.key_size + 7) // 8
    public = private.public_numbers
    if kind.startswith("ECC"):
        secrets = [private.private_value] if kind == "ECCPRIVATEBLOB" else []
        header = struct.pack("<4sI", b"ECK%d" % (2 * list(CURVES).index(size) + 1 + len(secrets)), size)
        return header + b"".join(number.to_bytes(size) for number in [public.x, public.y, *secrets])
    full, half = kind == "RSAFULLPRIVATEBLOB", size // 2
    fields = [(public.e, 3), (public.n, size), (private.p, half), (private.q, half)]
    if full:
        fields += [(private.dmp1, half), (private.dmq1, half), (private.iqmp, half), (private.d, size)]
    header = struct.pack("<4s5I", b"RSA3" if full else b"RSA2", key.key_size, 3, size, half, half)
    return header + b"".join(number.to_bytes(length) for number, length in fields)


def ec_key(bits, scalar):
    key = ec.derive_private_key(scalar, CURVES[(bits + 7) // 8])
    return key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())


def convert(data, kind):
    if kind == "ec-key":
        return ec_key(*map(int, data.split()))
    if kind == "pem":
        spki = serialization.PublicFormat.SubjectPublicKeyInfo
        return public_key(data).public_bytes(serialization.Encoding.PEM, spki)
    if kind == "der-signature":
        half = len(data) // 2
        return utils.encode_dss_signature(int.from_bytes(data[:half]), int.from_bytes(data[half:]))
    return to_blob(serialization.load_pem_private_key(data, None), kind)


sys.stdout.buffer.write(convert(sys.stdin.buffer.read(), sys.argv[1]))
