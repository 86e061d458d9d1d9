"""Looks for an installation's secrets on raw disks.

stolen_disk.py collect [FILE...]     on a machine: prints pieces of its secrets, or of those files
stolen_disk.py search PIECES IMAGE   prints the kinds of which the image has a piece, also in free blocks
"""

import base64
import contextlib
import json
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

KEY = re.compile(r"-----BEGIN ([A-Z ]*KEY)-----\n([A-Za-z0-9+/=\n]+)")
PASSWORD = re.compile(r"(?:aws_secret_access_key = |://\w+:)([\w%$-]{9,})")
PIECE_BYTES = 12


def raw(secret):
    """grep takes one pattern a line."""
    return [it for it in (secret[start : start + PIECE_BYTES] for start in range(len(secret) - PIECE_BYTES)) if b"\n" not in it][:1]


def pieces(text):
    text = text.replace("\\n", "\n")
    for label, body in KEY.findall(text):
        # A recovery key begins with its public fingerprint. The others are P-256 keys in PKCS#8, which end with their public point.
        start = 99 if "RECOVERY" in label else 36
        yield body.replace("\n", "")[start // 3 * 4 :][:16].encode()
        yield from raw(base64.b64decode(body)[start : start + 28])
    yield from (it.encode() for it in PASSWORD.findall(text))


def collect(*files):
    found = {Path(it).name: list(pieces(Path(it).read_text())) for it in files or filter(Path.is_file, Path("/etc/casemate").iterdir())}
    if not files and (key := Path("/run/casemate-secrets/.keys")).exists():
        found["machine-key"] = raw(key.read_bytes())
    if not files and Path("/var/lib/casemate-cloud/credentials.json").exists():
        text = subprocess.run(["casemate-cloud", "installation", "seal", "--export", "--accept"], capture_output=True, text=True, check=True).stdout
        found["credentials.json"] = [*pieces(text), *(json.loads(text)[it].encode() for it in ("service_secret", "service_admin_password"))]
    for name, secrets in found.items():
        for secret in secrets:
            print(re.sub(r"-[0-9.-]*[0-9]", "", name), secret.hex())


def data(image):
    """The image without its holes."""
    with open(image, "rb", buffering=0) as file, contextlib.suppress(OSError):
        end = 0
        while True:
            start = file.seek(end, os.SEEK_DATA)
            end = file.seek(start, os.SEEK_HOLE)
            for offset in range(start, end, 1 << 24):
                yield os.pread(file.fileno(), min(end - offset, (1 << 24) + 256), offset) + b"\n"


def search(listing, image):
    kinds = {bytes.fromhex(piece): kind for kind, piece in map(str.split, Path(listing).read_text().splitlines())}
    assert kinds
    with tempfile.NamedTemporaryFile() as patterns, tempfile.TemporaryFile() as matches:
        Path(patterns.name).write_bytes(b"\n".join(kinds))
        with subprocess.Popen(["grep", "-aoFf", patterns.name], stdin=subprocess.PIPE, stdout=matches, env={"LC_ALL": "C"}) as grep:
            size = sum(map(grep.stdin.write, data(image)))
        assert grep.returncode in (0, 1) and size > 100 << 20
        matches.seek(0)
        print(*sorted({kinds[it] for it in matches.read().split(b"\n") if it}))


if __name__ == "__main__":
    {"collect": collect, "search": search}[sys.argv[1]](*sys.argv[2:])
