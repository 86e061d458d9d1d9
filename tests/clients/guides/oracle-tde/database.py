"""The PKCS#11 calls of Oracle TDE, as public integration guides describe them. This is not Oracle's code.

database.py MODULE set-key|read|heartbeat. header.json stands for a data file's header, which holds the encrypted tablespace key.
"""

import hashlib
import json
import os
import subprocess
import sys
from pathlib import Path

import PyKCS11 as p11

HEADER = Path("header.json")
MASTER_KEY = "ORACLE.TDE.HSM.MK."


def data_object(label):
    return [(p11.CKA_CLASS, p11.CKO_DATA), (p11.CKA_TOKEN, True), (p11.CKA_LABEL, label)]


def metadata(key_id):
    return data_object("ORACLE.SECURITY.KM.ENCRYPTION." + key_id.encode().hex().upper())


def cbc_pad(iv):
    return p11.Mechanism(p11.CKM_AES_CBC_PAD, bytes.fromhex(iv))


def read(session):
    header = json.loads(HEADER.read_text())
    (record,) = session.findObjects(metadata(header["id"]))
    assert bytes(session.getAttributeValue(record, [p11.CKA_VALUE])[0]) == header["id"].encode()
    (master,) = session.findObjects([(p11.CKA_CLASS, p11.CKO_SECRET_KEY), (p11.CKA_LABEL, MASTER_KEY + header["id"])])
    assert session.getAttributeValue(master, [p11.CKA_VALUE]) == [None], "the master key is readable"
    key = bytes(session.decrypt(master, bytes.fromhex(header["key"]), cbc_pad(header["iv"])))
    assert hashlib.sha256(key).hexdigest() == header["digest"]
    return key


def set_key(session):
    probe = data_object("DATA_OBJECT_SUPPORTED_IDEN")
    if not session.findObjects(probe):
        session.createObject([*probe, (p11.CKA_VALUE, b"1")])
    key = read(session) if HEADER.exists() else bytes(session.generateRandom(32))
    key_id, iv = "06" + os.urandom(16).hex().upper(), os.urandom(16).hex()
    flags = [p11.CKA_TOKEN, p11.CKA_PRIVATE, p11.CKA_SENSITIVE, p11.CKA_ENCRYPT, p11.CKA_DECRYPT]
    template = [(p11.CKA_CLASS, p11.CKO_SECRET_KEY), (p11.CKA_KEY_TYPE, p11.CKK_AES), (p11.CKA_VALUE_LEN, 32)]
    template += [(p11.CKA_LABEL, MASTER_KEY + key_id), (p11.CKA_MODIFIABLE, False)] + [(flag, True) for flag in flags]
    master = session.generateKey(template)
    session.createObject([*metadata(key_id), (p11.CKA_VALUE, key_id.encode())])
    encrypted = bytes(session.encrypt(master, key, cbc_pad(iv)))
    assert len(encrypted) == 48
    HEADER.write_text(json.dumps({"id": key_id, "iv": iv, "key": encrypted.hex(), "digest": hashlib.sha256(key).hexdigest()}))


def heartbeat(session):
    """Uses one session while each HSM in turn is killed. The last one stays down."""
    for verb, hsm in [("kill", "1"), ("start", "1"), ("kill", "2"), ("start", "2"), ("kill", "3")]:
        subprocess.run(["casemate", "dev", verb, hsm, "--dir", "../cluster"], check=True)
        read(session)


def main():
    library = p11.PyKCS11Lib()
    library.load(sys.argv[1])
    session = library.openSession(library.getSlotList(tokenPresent=True)[0], p11.CKF_RW_SESSION)
    session.login(os.environ["PIN"])
    {"set-key": set_key, "read": read, "heartbeat": heartbeat}[sys.argv[2]](session)
    session.logout()
    session.closeSession()


main()
