"""The PKCS#11 calls of Oracle TDE, as modules and labs that ran against it describe them. This is not Oracle's code.

database.py MODULE set-key|read|open. header.json stands for a data file's header, which holds the encrypted tablespace key.
"""

import hashlib
import json
import os
import sys
from pathlib import Path

import PyKCS11 as p11

HEADER = Path("header.json")
MASTER_KEY = "ORACLE.TDE.HSM.MK."
METADATA = "ORACLE.SECURITY.KM.ENCRYPTION."


def data_object(label):
    return [(p11.CKA_CLASS, p11.CKO_DATA), (p11.CKA_TOKEN, True), (p11.CKA_LABEL, label)]


def metadata_label(key_id):
    return METADATA + key_id.encode().hex().upper()


def cbc(iv, mechanism=p11.CKM_AES_CBC):
    return p11.Mechanism(mechanism, bytes.fromhex(iv))


def master_key(session, key_id):
    """Some searches have a label and no class."""
    (master,) = session.findObjects([(p11.CKA_LABEL, MASTER_KEY + key_id)])
    return master


def read(session):
    header = json.loads(HEADER.read_text())
    records = {session.getAttributeValue(it, [p11.CKA_LABEL])[0]: it for it in session.findObjects([(p11.CKA_CLASS, p11.CKO_DATA)])}
    assert bytes(session.getAttributeValue(records[metadata_label(header["id"])], [p11.CKA_VALUE])[0]) == header["id"].encode()
    master = master_key(session, header["id"])
    wanted = [p11.CKA_VALUE, p11.CKA_EXTRACTABLE, p11.CKA_WRAP, p11.CKA_UNWRAP]
    assert session.getAttributeValue(master, wanted) == [None, False, True, True]
    key = bytes(session.decrypt(master, bytes.fromhex(header["key"]), cbc(header["iv"])))
    assert hashlib.sha256(key).hexdigest() == header["digest"]
    return key


def set_key(session):
    """The first master key takes over the tablespace key of a wallet."""
    probe = data_object("DATA_OBJECT_SUPPORTED_IDEN")
    for earlier in session.findObjects(probe):
        session.destroyObject(earlier)
    session.createObject([*probe, (p11.CKA_VALUE, b"1")])
    key = read(session) if HEADER.exists() else Path("wallet").read_bytes()
    key_id, iv = "06" + os.urandom(16).hex().upper(), bytes(session.generateRandom(16)).hex()
    flags = [p11.CKA_TOKEN, p11.CKA_PRIVATE, p11.CKA_SENSITIVE, p11.CKA_ENCRYPT, p11.CKA_DECRYPT, p11.CKA_WRAP, p11.CKA_UNWRAP]
    template = [(p11.CKA_CLASS, p11.CKO_SECRET_KEY), (p11.CKA_KEY_TYPE, p11.CKK_AES), (p11.CKA_VALUE_LEN, 32)]
    template += [(p11.CKA_LABEL, MASTER_KEY + key_id), (p11.CKA_MODIFIABLE, False)] + [(flag, True) for flag in flags]
    master = session.generateKey(template)
    session.createObject([*data_object(metadata_label(key_id)), (p11.CKA_VALUE, key_id.encode())])
    encrypted = bytes(session.encrypt(master, key, cbc(iv)))
    # Oracle Key Vault pads, and the database does not.
    padded = bytes(session.encrypt(master, key, cbc(iv, p11.CKM_AES_CBC_PAD)))
    assert (len(padded), padded[:32]) == (48, encrypted)
    HEADER.write_text(json.dumps({"id": key_id, "iv": iv, "key": encrypted.hex(), "digest": hashlib.sha256(key).hexdigest()}))


def stay_open(session):
    """Answers each line of the input with a heartbeat, in one session. PyKCS11 does not end a search that failed."""
    for _ in sys.stdin:
        try:
            header = json.loads(HEADER.read_text())
            encrypted = session.encrypt(master_key(session, header["id"]), read(session), cbc(header["iv"]))
            print("ok" if bytes(encrypted).hex() == header["key"] else "a wrong result", flush=True)
        except p11.PyKCS11Error as error:
            print(error, flush=True)


def main():
    library = p11.PyKCS11Lib()
    library.load(sys.argv[1])
    slot = library.getSlotList(tokenPresent=True)[0]
    assert not library.getTokenInfo(slot).flags & p11.CKF_WRITE_PROTECTED
    session = library.openSession(slot, p11.CKF_RW_SESSION)
    session.login(os.environ["PIN"])
    {"set-key": set_key, "read": read, "open": stay_open}[sys.argv[2]](session)
    session.logout()
    session.closeSession()


main()
