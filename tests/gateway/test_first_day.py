"""What users of OpenSSL, keytool, pkcs11-tool and AWS's tools type into the four programs: it works, or the answer names the way out."""

import os
import socket

import pytest
from processes import run

USER = "newcomer"
AES = "casemate key generate-symmetric aes --label new"
AES_WITH = f"{AES} --key-length-bytes 32 --attributes"
PAIR = "casemate key generate-asymmetric-pair"
EC, RSA, ML_DSA = (f"{PAIR} {kind} --public-label new --private-label new" for kind in ("ec", "rsa", "ml-dsa"))
SIGN = "casemate crypto sign ecdsa --key-filter attr.label=ec"
VERIFY = "casemate crypto verify ecdsa --key-filter attr.label=ec --data YQ=="
LIST = "casemate key list --filter"
ADMIN = "CASEMATE_ROLE=admin CASEMATE_PIN=admin:admin-password"
# Without these capabilities, a file's mode applies to root too.
NO_SUDO = "" if os.getuid() else "setpriv --bounding-set=-dac_override,-dac_read_search"

# The command, and a part of its output.
ACCEPTED = [
    (f"{EC} --json --curve P-256", "prime256v1"),
    (f"{EC} --json --curve nistp384", "secp384r1"),
    (f"{EC} --json --curve ECC_NIST_P521", "secp521r1"),
    (f"{EC} --json --curve EC:secp256k1", "secp256k1"),
    (f"{EC} --json --curve Ed25519", "ed25519"),
    (f"{ML_DSA} --mldsa-algorithm ML_DSA_65 >log && {LIST} attr.mldsa-algorithm=ML-DSA-65", "new"),
    (f"{AES_WITH} CKA_EXTRACTABLE=CK_FALSE --json", '"extractable":false'),
    (f"{AES_WITH} wrap_with_trusted=True --json", '"wrap-with-trusted":true'),
    (f"{LIST} attr.label=ec attr.class=privkey --verbose", "private-key"),
    (f"{LIST} attr.CKA_LABEL=ec attr.class=CKO_PUBLIC_KEY --verbose", "public-key"),
    (f"{LIST} attr.key-type=AES", "confined"),
    (f"{VERIFY} --hash-function sha384 --signature $({SIGN} --data YQ== --hash-function SHA-384)", "verified"),
    (f"{VERIFY} --hash-function SHA2-512 --signature $({SIGN} --data YQ== --hash-function SHA_512 --data-type RAW)", "verified"),
    ("casemate crypto sign ECDSA --key-filter attr.label=ec --data YQ==", "=="),
    ("casemate key generate-file --encoding PEM --path ec.pem --filter attr.label=ec attr.class=pubkey && cat ec.pem", "PUBLIC KEY"),
    ("CASEMATE_ROLE=CU casemate key list", "confined"),
    ("casemate login --username admin --role CO --password admin-password", "admin"),
    ("casemate-gateway objects create mac --algorithm HMAC_SHA256 && casemate-gateway objects show mac", "HMAC"),
]

# The command, its exit code, and a part of its error output.
ANSWERED = [
    # Values
    (f"{EC} --curve brainpoolP320r1", 2, "prime256v1, secp384r1"),
    (f"{ML_DSA} --mldsa-algorithm dilithium3", 2, "ML-DSA-44, ML-DSA-65"),
    (f"{AES} --key-length-bytes 256", 1, "16, 24 or 32"),
    ("casemate key generate-symmetric generic-secret --label new --key-length-bytes 2048", 1, "1 to 1024"),
    (f"{RSA} --modulus-size-bits 1024", 1, "2048 to 4096"),
    (f"{RSA} --modulus-size-bits 2048 --public-exponent 3", 1, "65537"),
    ("openssl genrsa -out small.key 1024 && casemate key import private-key --path small.key --label small", 1, "2048 to 4096"),
    (f"{AES_WITH} exportable=true", 2, "extractable"),
    (f"{AES_WITH} extractable=yes", 2, "true, false"),
    (f"{AES_WITH} extractable", 2, "sign=true"),
    (f"{AES_WITH} encrypt=true,decrypt=true", 2, "with spaces"),
    (f"{AES_WITH} id=mykey", 2, "hexadecimal"),
    (f"{LIST} attr.class=key", 2, "secret-key, public-key"),
    (f"{LIST} mykey", 2, "attr.label=LABEL"),
    (f"{SIGN} --data message.txt", 2, "-path"),
    (f"{SIGN} --data YQ== --hash-function md5", 2, "sha256, sha384"),
    ("casemate-gateway objects create short --bits 32", 1, "128, 192 or 256"),
    ("casemate-gateway dev --dir gateway --kmip-listen 5696", 2, "127.0.0.1:8443"),
    ("casemate-cloud dev run --listen localhost:4599", 2, "127.0.0.1:8443"),
    ("casemate-hsmd --probe health", 2, "takes live or ready"),
    # Keys
    ("casemate key delete --filter attr.label=absent", 1, "casemate key list"),
    ("casemate key delete --filter attr.label=ec", 1, "attr.class=private-key"),
    ("casemate crypto sign rsa-pss --key-filter attr.label=ec --data YQ==", 1, "the key's type, and --help"),
    ("casemate crypto sign ecdsa --key-filter attr.label=unusable --data YQ==", 1, "each key's `sign`"),
    ("casemate key wrap aes-no-pad --payload-filter attr.label=confined --wrapping-filter attr.label=wrapping", 1, "extractable=true"),
    (f"openssl ecparam -genkey -name P-256 >k && openssl dgst -sign k -out der k && {VERIFY} --signature-path der", 1, "not the DER"),
    ("casemate key set-attribute --filter attr.label=confined --name extractable --value true", 1, "cannot be lifted"),
    # Logins and roles
    ("env -u CASEMATE_ROLE -u CASEMATE_PIN casemate key list", 2, "CASEMATE_PIN=user:password"),
    ("CASEMATE_PIN=123456 casemate key list", 2, "user:password"),
    ("CASEMATE_PIN=123456 casemate-gateway objects list", 2, "user:password"),
    ("CASEMATE_ROLE=so casemate key list", 2, "admin, crypto-user"),
    ("CASEMATE_ROLE=admin casemate key list", 1, "check the role"),
    ("CASEMATE_PIN=admin:admin-password casemate-gateway objects list", 1, "crypto user"),
    (f"{ADMIN} {AES} --key-length-bytes 32", 1, "needs the role crypto-user: set CASEMATE_ROLE"),
    (f"{ADMIN} {SIGN} --data YQ==", 1, "needs the role crypto-user"),
    ("casemate user create --username new --role cu --password new-password", 1, "needs the role admin:"),
    ("casemate cluster rotate-masking-key", 1, "needs the role admin:"),
    ("casemate audit export audit", 1, "needs the role admin or auditor"),
    ("casemate key set-attribute --filter attr.label=wrapping --name trusted --value true", 1, "only an admin"),
    (f"{ADMIN} casemate user delete --username absent --role crypto-user", 1, "casemate user list"),
    # Commands
    ("casemate genrsa 2048", 2, "key generate-asymmetric-pair"),
    ("casemate -genseckey -alias new", 2, "key generate-symmetric"),
    ("casemate --list-objects", 2, "casemate key list"),
    ("echo findKey | casemate interactive", 1, "casemate key list"),
    ("casemate sign", 2, "use 'crypto sign'"),
    ("casemate key create", 2, "use 'generate-symmetric' or 'generate-asymmetric-pair'"),
    ("casemate key export", 2, "key generate-file"),
    ("casemate key generate-symmetric AES", 2, "use 'aes'"),
    ("casemate key generate-symmetric des3", 2, "accepts: aes, generic-secret"),
    ("casemate user add", 2, "use 'create'"),
    ("casemate crypto encrypt", 2, "PKCS#11 module"),
    ("casemate-gateway start", 2, "casemate-gateway serve"),
    ("casemate-gateway objects delete mac", 2, "use 'destroy'"),
    ("casemate-cloud kms create-key", 2, "AWS CLI"),
    ("casemate-cloud up", 2, "use 'dev up'"),
    ("casemate-hsmd start", 2, "unexpected argument 'start'"),
    # Options
    (f"{RSA} -keysize 2048", 2, "use '--modulus-size-bits'"),
    (f"{AES} --key-spec=AES_256", 2, "use '--key-length-bytes'"),
    (f"{SIGN} -in message.txt", 2, "use '--data-path'"),
    ("casemate key delete --label ec", 2, "use '--filter'"),
    ("casemate key list --pin 123456", 2, "CASEMATE_PIN"),
    ("casemate --config casemate.toml key list", 2, "CASEMATE_CONFIG"),
    ("casemate-gateway dev --port 5696", 2, "'--kmip-listen'"),
    ("casemate-cloud --config cloud.toml status", 2, "follows the command"),
    ("casemate-cloud serve -c cloud.toml", 2, "use '--config'"),
    ("casemate-hsmd --config=hsmd.toml", 2, "with a space"),
    # Files and ports
    ("casemate-hsmd --config absent.toml", 2, "casemate setup hsm"),
    ("casemate-gateway serve --config absent.toml", 2, "casemate-gateway dev"),
    (f"CASEMATE_CONFIG=locked/casemate.toml {NO_SUDO} casemate key list", 1, "sudo"),
    (f"{NO_SUDO} {SIGN} --data YQ== --output-path locked/signature", 1, "sudo"),
    (f"{NO_SUDO} casemate-hsmd --config locked/hsmd.toml", 2, "sudo"),
    (f"{NO_SUDO} casemate-gateway serve --config locked/gateway.toml", 2, "sudo"),
    (f"{NO_SUDO} casemate-cloud account list --config locked/cloud.toml", 2, "sudo"),
    ("casemate-gateway dev --dir gateway --kmip-listen $TAKEN", 4, "ss -ltnp"),
]


@pytest.fixture(scope="module")
def shell(cluster, tmp_path_factory):
    directory = tmp_path_factory.mktemp("first-day")
    (directory / "locked").mkdir(mode=0)
    cluster.create_user(USER)
    cluster.aes("confined", USER, "--attributes extractable=false")
    cluster.aes("wrapping", USER, "--attributes wrap=true")
    for label, signs in ("ec", "true"), ("unusable", "false"):
        options = f"--public-label {label} --private-label {label} --private-attributes sign={signs}"
        cluster.cli(f"key generate-asymmetric-pair ec --curve prime256v1 {options}", USER)
    with socket.create_server(("127.0.0.1", 0)) as taken:
        env = cluster.environment(USER) | {"TAKEN": f"127.0.0.1:{taken.getsockname()[1]}"}
        yield lambda line: run("sh", "-c", line, check=False, env=env, cwd=directory, input="")
    (directory / "locked").rmdir()


@pytest.mark.parametrize(("line", "output"), ACCEPTED)
def test_a_usual_spelling_is_accepted(shell, line, output):
    done = shell(line)
    assert done.returncode == 0 and output in done.stdout, done.stdout + done.stderr


@pytest.mark.parametrize(("line", "code", "remedy"), ANSWERED)
def test_a_mistake_is_answered_with_its_remedy(shell, line, code, remedy):
    done = shell(line)
    assert done.returncode == code and remedy in done.stderr, done.stderr
    assert "123456" not in done.stderr, "the answer repeats a PIN"


def test_hints_stay_out_of_what_scripts_read(shell):
    line = f"{AES} --key-length-bytes 256"
    message = "the size of the key is out of range for its type; "
    message += "an AES key has 16, 24 or 32 bytes, a generated RSA key 2,048 to 4,096 bits in steps of 256, "
    message += "and a generic secret at most 1,024 bytes. AES key wrap without padding needs a multiple of 8 bytes"
    assert shell(f"{line} --json").stdout == f'{{"error_code":1,"data":"{message}"}}\n'
    assert shell(f"CASEMATE_PROFILE=cloudhsm {line}").stderr == ""
