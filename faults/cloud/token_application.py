"""A PKCS#11 application. Each line of its input is `generate`, `use` or `destroy`, and a label. It answers with the key's MAC of a message."""

import sys
from typing import Any

import pkcs11
from processes import BIN

ABSENT, FAILED = "absent", "failed: "


def main() -> None:
    token = pkcs11.lib(str(BIN / "libcasemate_pkcs11.so")).get_token()
    with token.open(rw=True, user_pin="app:userpassword") as session:
        for action, label in map(str.split, sys.stdin):
            keys: list[Any]
            if action == "generate":
                keys = [session.generate_key(pkcs11.KeyType.AES, 256, label=label, store=True)]
            else:
                keys = list(session.get_objects({pkcs11.Attribute.LABEL: label}))
            answer = keys[0].sign(b"message", mechanism=pkcs11.Mechanism.AES_CMAC).hex() if keys else ABSENT
            if action == "destroy" and keys:
                keys[0].destroy()
            print(answer, flush=True)


if __name__ == "__main__":
    try:
        main()
    except pkcs11.PKCS11Error as error:
        print(FAILED + type(error).__name__, flush=True)
