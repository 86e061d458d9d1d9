"""Whatever SoftHSM2 accepts and Casemate refuses leaves its cause in the log, because daemons drop return codes."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import PyKCS11 as p11
import pytest
import test_softhsm
from cryptoki import Token, gcm, mechanism, template, words
from test_softhsm import AES, ECB, KW, outcome

# Programs lose nothing by these, so they are not warnings.
HARMLESS = {"a second logout", "C_SeedRandom"}
# Programs read every attribute that they know, and expect some to be absent.
ABSENT = re.compile("reading (ALLOWED_MECHANISMS|WRAP_TEMPLATE) of a key")


def softhsm2_mechanisms():
    """Another process lists them, because this one may have a session with that module."""
    script = "import PyKCS11 as p, sys; m = p.PyKCS11Lib(); m.load(sys.argv[1]); print(*m.getMechanismList(m.getSlotList()[0]))"
    names = subprocess.check_output([sys.executable, "-c", script, os.environ["SOFTHSM2_MODULE"]], text=True).split()
    return [p11.CKM[it] for it in names if it in p11.CKM]


def mechanisms(t):
    keys = [t.secret(), t.secret(KEY_TYPE=p11.CKK_GENERIC_SECRET, VALUE=bytes(64))]
    for number in softhsm2_mechanisms():
        for name, arguments in [("DigestInit", ()), *(("SignInit", (key,)) for key in keys)]:
            t.open()
            yield f"C_{name} with {number:#x}", outcome(getattr(t, name), mechanism(number), *arguments)
        for attributes in ({}, {"VALUE_LEN": 16}):
            if "PARAMETER_GEN" not in p11.CKM.get(number, ""):
                yield f"C_GenerateKey with {number:#x}", outcome(t.new, "GenerateKey", mechanism(number), **attributes)


def limits(t):
    key = t.secret()
    for bits in (512, 1024):
        generation = mechanism("RSA_PKCS_KEY_PAIR_GEN"), *template(MODULUS_BITS=bits), *template(), words(0), words(0)
        yield f"RSA-{bits}", outcome(t.GenerateKeyPair, *generation)
    yield "P-192", outcome(t.pair, bytes.fromhex("06082a8648ce3d030101"))
    for name, mode in {"a zero IV": gcm(bytes(12)), "a short IV": gcm(b"1"), "a short tag": gcm(bytes(range(12)), 8)}.items():
        t.open()
        yield f"GCM with {name}", outcome(t.once, "Encrypt", mode, t.secret(TOKEN=True), bytes(16))
    default = t.new("GenerateKey", AES, VALUE_LEN=16)
    yield "wrapping under a key with the defaults", outcome(t.output, "WrapKey", KW, default, key)
    yield "a long label", outcome(t.secret, LABEL=bytes(5000))
    yield "a large data object", outcome(t.new, "CreateObject", CLASS=p11.CKO_DATA, VALUE=bytes(2_000_000))
    yield "ECB with an IV", outcome(t.once, "Encrypt", mechanism("AES_ECB", bytes(16)), key, bytes(16))
    yield "ECB", outcome(t.once, "Encrypt", ECB, key, bytes(16))


SEQUENCES = {it.__name__: it for it in [*test_softhsm.SEQUENCES, mechanisms, limits]}


def logged_results(name, log):
    """Yields each case with its result, and the lines that it added to the log."""
    seen = 0
    with Token() as t:
        for case, result in SEQUENCES[name](t):
            lines = log.read_text().splitlines() if log.exists() else []
            yield case, result, [it for it in lines[seen:] if "refused: " in it or " ERROR " in it]
            seen = len(lines)


def is_refusal(result):
    return f"CKR_{result}" in p11.CKR and result != "OK"


@pytest.mark.parametrize("name", SEQUENCES)
def test_a_refusal_of_what_softhsm2_accepts_logs_one_line(name, tmp_path):
    configuration, log = Path(os.environ["CASEMATE_CONFIG"]), tmp_path / "log"
    logging = configuration.with_name("logging.toml")
    logging.write_text(configuration.read_text().replace("[client]", "") + f"\n[client]\nlog_file = '{log}'\n")

    # A process starts its log once.
    child = subprocess.check_output([sys.executable, __file__, name, log], env=os.environ | {"CASEMATE_CONFIG": str(logging)})
    with Token(os.environ["SOFTHSM2_MODULE"]) as softhsm:
        results = list(zip(json.loads(child), SEQUENCES[name](softhsm), strict=True))

    wrong, explained = [], set()
    for (case, ours, lines), (_, theirs) in results:
        causes = [it for it in lines if case in HARMLESS or " INFO " not in it]
        # A repeated cause is logged only once a minute.
        is_repeated = not lines and ours in explained
        if is_refusal(ours) and not is_refusal(theirs) and len(causes) != 1 and not is_repeated and not ABSENT.match(case):
            wrong.append((case, ours, lines))
        if causes:
            explained.add(ours)
    assert wrong == []


if __name__ == "__main__":
    print(json.dumps(list(logged_results(sys.argv[1], Path(sys.argv[2])))))
