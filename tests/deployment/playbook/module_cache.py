"""Keeps the bytecode of Ansible's modules on a test machine. Python otherwise compiles them from a zip file for every task."""

import marshal
import os
import zipimport

DIRECTORY = "/var/cache/ansible-modules"
compile_source = zipimport._compile_source


def cached(name, source):
    import hashlib

    path = f"{DIRECTORY}/{hashlib.sha256(source).hexdigest()}"
    try:
        with open(path, "rb") as file:
            return marshal.loads(file.read())
    except (OSError, EOFError, ValueError):
        code = compile_source(name, source)
    os.makedirs(DIRECTORY, exist_ok=True)
    with open(f"{path}.{os.getpid()}", "wb") as file:
        marshal.dump(code, file)
    os.rename(file.name, path)
    return code


if os.getuid() == 0:
    zipimport._compile_source = cached
