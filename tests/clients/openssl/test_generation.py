"""A command that names the engine or the provider generates its key in the HSM, or fails. It never writes a real key."""

import itertools
import os
import re
from pathlib import Path

import pytest
from tools import CHECKOUT, CLUSTER, OPENSSLS, PIN, REFERENCE, casemate, run

CURVE = "-pkeyopt ec_paramgen_curve:"
IN_HSM = ["RSA", f"EC {CURVE}P-256", f"ec {CURVE}secp256k1", "ED25519"]
NOT_IN_HSM = [f"EC {CURVE}sect283k1", f"EC {CURVE}P-256 -pkeyopt ec_param_enc:explicit", "RSA -pkeyopt rsa_keygen_bits:1024", "rsaEncryption"]
REQUEST = "-subj /CN=x -noenc -keyout key -out request"
GENERATING = [
    "genrsa -out key 2048",
    "genrsa -aes256 -passout pass:a-passphrase -out key",
    "genrsa",
    f"req -new {REQUEST}",
    f"req -x509 -newkey rsa:2048 {REQUEST}",
    *(f"genpkey -out key -algorithm {algorithm}" for algorithm in IN_HSM),
    *(f"req {REQUEST} -newkey {algorithm}" for algorithm in IN_HSM),
]
FAILING = [
    "genrsa -out key 1024",
    "genrsa -traditional -out key",
    "genrsa -primes 3 -out key",
    "genrsa -propquery provider=default -out key",
    "ecparam -genkey -name prime256v1 -out key",
    "ecparam -genkey -in ../ec -outform DER -out key",
    "dsaparam -genkey -out key 1024",
    "gendsa -out key ../dsa",
    "genpkey -paramfile ../ec -out key",
    "genpkey -paramfile=../dsa -out key",
    "genpkey -algorithm ED25519 -outform DER -out key",
    "genpkey -algorithm ED25519 -config ../prefers-default.cnf -out key",
    f"req -newkey ec:../ec {REQUEST}",
    f"req -newkey param:../dsa {REQUEST}",
    f"req -new -config ../prefers-default.cnf {REQUEST}",
    *(f"genpkey -out key -algorithm {algorithm}" for algorithm in NOT_IN_HSM),
]
# Each has the variables that cause it, and a part of its message.
FAULTS = {
    "wrong PIN": ({"CLOUDHSM_PIN": "nobody:a-wrong-password"}, "nobody cannot log in"),
    "no PIN": ({"CLOUDHSM_PIN": None}, "to user:password"),
    "malformed PIN": ({"CLOUDHSM_PIN": "password"}, "a PIN has the form"),
    "no PIN file": ({"CLOUDHSM_PIN": "file:missing"}, "cannot read the PIN"),
    "no configuration": ({"CASEMATE_CONFIG": "missing.toml"}, "missing.toml"),
    "unreachable": ({"CASEMATE_CONFIG": CLUSTER / "unreachable.toml"}, "127."),
}
PREFERS_DEFAULT = """openssl_conf = init
[init]
providers = providers
alg_section = algorithms
[providers]
casemate = on
default = on
[on]
activate = 1
[algorithms]
default_properties = ?provider=default
[req]
distinguished_name = name
[name]
"""


@pytest.fixture(scope="module", autouse=True)
def unreachable():
    """Names a port of this cluster's own address on which nothing listens."""
    config = (CLUSTER / "casemate.toml").read_text().replace(":2223", ":2229").replace("[client]", "")
    (CLUSTER / "unreachable.toml").write_text(f"{config}\n[client]\ndeadline_ms = 100\n")


@pytest.fixture
def attempt(openssl, tmp_path, monkeypatch):
    """Returns a function that runs a command in a new directory, and checks that it leaves no real key."""
    openssl.in_software("ecparam -name prime256v1 -out ec")
    openssl.in_software("dsaparam -out dsa 1024")
    Path("prefers-default.cnf").write_text(PREFERS_DEFAULT)
    numbers = itertools.count()

    def attempt(command, naming, **variables):
        (directory := tmp_path / str(next(numbers))).mkdir()
        monkeypatch.chdir(directory)
        done = openssl(command, naming, check=False, **variables)
        Path("output").write_text(done.stdout)
        assert not [file for file in Path().iterdir() if is_real(openssl, file)], f"{command} {naming}"
        return done

    return attempt


def is_real(openssl, file):
    """Any file that OpenSSL alone reads as a private key counts, even if that key cannot sign."""
    return bool(file.stat().st_size) and not openssl.in_software(f"pkey -in {file} -passin pass:a-passphrase -noout", check=False).returncode


def key_types(openssl):
    """The first name of each type of key that OpenSSL has, so that a new version's types are tested too."""
    listed = openssl.in_software("list -key-managers").stdout
    return re.findall(r"IDs: (?:\{ )?(?:[\d.]+, )*([^,\s]+)", listed)


def test_the_check_finds_the_key_of_a_command_that_names_nothing(openssl, attempt):
    for command in GENERATING[1], "genpkey -algorithm ED25519", "genpkey -algorithm ED25519 -outform DER -out key":
        with pytest.raises(AssertionError, match="assert not"):
            attempt(command, "", OPENSSL_CONF=CHECKOUT / "packaging/examples/openssl-casemate.cnf")


def test_a_command_writes_a_reference_to_a_key_that_cannot_leave_the_hsm(openssl, attempt):
    newer = ["genpkey -out key -algorithm ML-DSA-44", f"req {REQUEST} -newkey ML-DSA-87"] if openssl.version >= (3, 5) else []
    for command, naming in itertools.product(GENERATING + newer, openssl.namings):
        done = attempt(command, naming)
        assert done.returncode == 0, f"{command} {naming}: {done.stderr}"

        key = "key" if "key" in command.split() else "output"
        assert Path(key).read_text().startswith(REFERENCE)
        openssl(f"req -new -subj /CN=x -key {key} -out signed")
        for request in ["signed"] + (["request"] if "request" in command and "-x509" not in command else []):
            verified = openssl.in_software(f"req -in {request} -noout -verify")
            assert "verify OK" in verified.stdout + verified.stderr

    label = re.search(r"object=(\S+?);", openssl("pkey -in key -noout -text").stdout)[1].replace("%2D", "-")
    assert label in casemate(f"key list --filter attr.label={label} attr.class=private-key attr.never-extractable=true")


def test_what_the_hsm_cannot_generate_fails(openssl, attempt):
    others = [name for name in key_types(openssl) if not re.fullmatch(r"RSA|EC|ED25519|ML-DSA-\d+", name)]
    assert {"X25519", "ED448", "DSA"} <= set(others)
    by_type = [f"{form} {name}" for name in others for form in ("genpkey -out key -algorithm", f"req {REQUEST} -newkey")]
    for command, naming in itertools.product(FAILING + by_type, openssl.namings):
        assert attempt(command, naming).returncode == 1, f"{command} {naming}"


@pytest.mark.parametrize("fault", FAULTS)
def test_a_fault_fails_the_command_with_its_cause(openssl, attempt, fault):
    variables, cause = FAULTS[fault]
    for command, naming in itertools.product(GENERATING, openssl.namings):
        done = attempt(command, naming, **variables)
        assert done.returncode == 1 and cause in done.stderr, f"{command} {naming}: {done.stderr}"


def test_every_way_to_name_the_library_counts(openssl, attempt, tmp_path):
    library = Path(os.environ["MODULE"]).with_name("libcasemate_openssl.so")
    loaded = {"OPENSSL_CONF": tmp_path / "prefers-default.cnf"}
    namings = [("--provider=cloudhsm", {}), ("-provider default -provider casemate", {}), ("-provider casemate -provider default", {})]
    namings += [(f"-provider {library}", {}), ("-provider casemate", loaded), ("-propquery ?provider=casemate", loaded)]
    if openssl.version < (4, 0):
        namings += [("-engine=casemate", {}), (f"-engine {library}", {}), ("-engine casemate", loaded)]

    for naming, variables in namings:
        done = attempt("genpkey -algorithm=ED25519", naming, **variables)
        assert done.stdout.startswith(REFERENCE), f"{naming}: {done.stderr}"
        assert attempt("genpkey -algorithm=ED448", naming, **variables).returncode == 1


@pytest.mark.parametrize("providers", ["", "providers = providers"])
def test_another_engine_in_the_configuration_gets_no_key_to_generate(providers):
    engine = "engines = engines\n[engines]\npkcs11 = libp11\n[libp11]\ninit = 0\ndefault_algorithms = ALL"
    Path("cnf").write_text(PREFERS_DEFAULT.replace("providers = providers", providers).replace("alg_section = algorithms", engine))
    # From 0.4.13, libp11 claims no type of key until it has loaded one.
    claims_keys = "rsaEncryption" in run("/usr/bin/openssl engine -c pkcs11", OPENSSL_CONF="/dev/null", OPENSSL_ENGINES=None).stdout

    for command in ("genrsa", "genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256"):
        done = OPENSSLS[0](command, check=False, OPENSSL_CONF="cnf", OPENSSL_ENGINES=None, PKCS11_MODULE_PATH=os.environ["MODULE"])
        if claims_keys:
            assert (done.returncode, done.stdout) == (1, "") and "another engine" in done.stderr
        else:
            assert done.stdout.startswith(REFERENCE), done.stderr


def test_a_refusal_keeps_the_old_file_and_prints_a_command_that_works(openssl):
    Path("key").write_text("old")
    refused = openssl("ecparam -genkey -name prime256v1 -out key", check=False)
    assert Path("key").read_text() == "old"

    run(refused.stderr.splitlines()[-1].replace("openssl", openssl.program, 1), CASEMATE_PIN=PIN)
    assert Path("FILE").read_text().startswith(REFERENCE)


def test_a_uri_names_the_new_key_and_the_pin_can_be_typed(openssl):
    command = f"genpkey -algorithm ED25519 -pkeyopt pkcs11_uri:pkcs11:object=named-{openssl};id=%01"
    openssl(command, CLOUDHSM_PIN=None, data=f"{PIN}\n")

    assert "private-key" in casemate(f"key list --filter attr.label=named-{openssl} attr.id=0x01")
    assert "exists already" in openssl(command, check=False).stderr


def test_a_new_key_takes_its_pin_from_passin(openssl):
    Path("pin").write_text(f"{PIN}\na second line\n")
    command = f"req -newkey ED25519 {REQUEST}"
    for option, naming in itertools.product([f"-passin pass:{PIN}", "-passin env:OTHER", "-passin=file:pin"], openssl.namings):
        openssl(f"{command} {option}", naming, CLOUDHSM_PIN=None, OTHER=PIN)
        assert Path("key").read_text().startswith(REFERENCE)
    run(f"bash -c '{openssl.program} {command} -provider casemate -passin fd:3 3<pin'")

    failed = openssl(f"{command} -passin stdin", check=False, data=f"{PIN}\n", CLOUDHSM_PIN=None)
    assert failed.returncode == 1 and "already read this -passin" in failed.stderr


def test_a_wrong_size_names_the_sizes_of_rsa(openssl):
    assert "RSA key 2,048 to 4,096 bits" in openssl("genrsa 1024", check=False).stderr
