"""Reading files that a running service renames, compresses or deletes."""

import contextlib
import gzip
import time


def read_files(directory, *patterns):
    """The contents by path. Reading starts again if a file came or went meanwhile, so a moved file is never missed."""

    def listing():
        return sorted(path for pattern in patterns for path in directory.glob(pattern))

    deadline = time.monotonic() + 120
    while True:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            paths = listing()
            contents = {path: path.read_bytes() for path in paths if path.is_file()}
            if paths == listing():
                return contents
        assert time.monotonic() < deadline, f"the files in {directory} keep moving"


def expanded(path, content):
    return gzip.decompress(content) if path.suffix == ".gz" else content


def stored_bytes(directory, *patterns):
    """Everything that the files hold, also the compressed ones."""
    return b"".join(expanded(*it) for it in read_files(directory, *patterns).items())


def copy_files(source, destination):
    for path, content in read_files(source, "**/*").items():
        copy = destination / path.relative_to(source)
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.write_bytes(content)
