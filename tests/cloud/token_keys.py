"""A PKCS#11 application. It generates a key for each label on standard input unless one exists, and prints the key's MAC of a message."""

import sys

import pkcs11
from processes import BIN


def main():
    token = pkcs11.lib(str(BIN / "libcasemate_pkcs11.so")).get_token()
    with token.open(rw=True, user_pin="app:userpassword") as session:
        for label in map(str.strip, sys.stdin):
            found = list(session.get_objects({pkcs11.Attribute.LABEL: label}))
            key = found[0] if found else session.generate_key(pkcs11.KeyType.AES, 256, label=label, store=True)
            print(key.sign(b"message", mechanism=pkcs11.Mechanism.AES_CMAC).hex(), flush=True)


if __name__ == "__main__":
    main()
