"""What `openssl` does with a key in the HSM. OpenSSL's own provider checks each result."""

import itertools
import os
import re
import socket
from pathlib import Path
from urllib.parse import quote

import pytest
from tools import CHECKOUT, CLUSTER, KEYS, OPENSSLS, PIN, REFERENCE, casemate, generate, run

DIGESTS = ["sha1", "sha224", "sha256", "sha384", "sha512", "sha3-224", "sha3-256", "sha3-384", "sha3-512"]
PSS = "-sigopt rsa_padding_mode:pss"
PSS_OPTIONS = [PSS, f"{PSS} -sigopt rsa_mgf1_md:sha1", *(f"{PSS} -sigopt rsa_pss_saltlen:{salt}" for salt in ("0", "20", "digest", "max"))]
OAEP = "-pkeyopt rsa_padding_mode:oaep"


def certify(openssl, key, options="", **variables):
    """Writes a self-signed certificate, whose signature and algorithm identifier OpenSSL then checks."""
    openssl(f"req -new -x509 -subj /CN=localhost -key '{key}' -out crt {options}", **variables)
    openssl.in_software("verify -auth_level 0 -check_ss_sig -CAfile crt crt")


@pytest.mark.parametrize("kind", KEYS)
def test_each_kind_of_key_signs_by_file_and_by_uri(openssl, keys, kind):
    if kind == "ml-dsa" and openssl.version < (3, 5):
        pytest.skip("this OpenSSL has no ML-DSA")
    for key, naming in itertools.product([keys / f"{kind}.key", f"pkcs11:object={kind};type=private"], openssl.namings):
        certify(openssl, key, naming=naming)
        assert openssl.in_software("x509 -in crt -noout -pubkey").stdout == (keys / f"{kind}.pub").read_text()

    assert openssl(f"pkey -pubin -in pkcs11:object={kind};type=public").stdout == (keys / f"{kind}.pub").read_text()
    whole = "-rawin" if kind in ("ed25519", "ml-dsa") else "-rawin -digest sha256"
    openssl(f"pkeyutl -sign {whole} -inkey {keys}/{kind}.key -in message -out signature")
    for file, code in (("message", 0), ("crt", 1)):
        assert openssl(f"pkeyutl -verify {whole} -inkey {keys}/{kind}.key -in {file} -sigfile signature", check=False).returncode == code


def test_each_digest_and_padding_signs(openssl, keys):
    for digest, (kind, options) in itertools.product(DIGESTS, [("p256", ""), ("rsa", ""), ("rsa", PSS)]):
        openssl(f"dgst -{digest} -sign {keys}/{kind}.key {options} -out signature message")
        openssl.in_software(f"dgst -{digest} -verify {keys}/{kind}.pub {options} -signature signature message")
        # OpenSSL 3.0 verifies no certificate with ECDSA and SHA-3.
        if not (kind == "p256" and digest.startswith("sha3") and openssl.version < (3, 5)):
            certify(openssl, keys / f"{kind}.key", f"-{digest} {options}")

    for options in PSS_OPTIONS:
        certify(openssl, keys / "rsa.key", options)
        openssl(f"cms -sign -signer crt -inkey {keys}/rsa.key {options.replace('sigopt', 'keyopt')} -in message -out cms")
        openssl.in_software("cms -verify -CAfile crt -in cms")
        openssl(f"dgst -sign {keys}/rsa.key {options} -out signature message")
        openssl(f"dgst -prverify {keys}/rsa.key {PSS if 'mgf1' not in options else options} -signature signature message")
    assert "the digest md5 is not supported" in openssl(f"dgst -md5 -sign {keys}/rsa.key message", check=False).stderr


def test_rsa_decrypts_with_each_padding(openssl, keys):
    Path("block").write_bytes(b"\0" + os.urandom(255))
    labelled = f"{OAEP} -pkeyopt rsa_oaep_md:sha256 -pkeyopt rsa_mgf1_md:sha512 -pkeyopt rsa_oaep_label:0102"
    for file, options in (("message", ""), ("message", OAEP), ("message", labelled), ("block", "-pkeyopt rsa_padding_mode:none")):
        openssl.in_software(f"pkeyutl -encrypt -pubin -inkey {keys}/rsa.pub {options} -in {file} -out theirs")
        openssl(f"pkeyutl -encrypt -inkey {keys}/rsa.key {options} -in {file} -out ours")
        for ciphertext in ("theirs", "ours"):
            openssl(f"pkeyutl -decrypt -inkey {keys}/rsa.key {options} -in {ciphertext} -out plain")
            assert Path("plain").read_bytes() == Path(file).read_bytes()

    certify(openssl, keys / "rsa.key")
    openssl.in_software("cms -encrypt -aes256 -binary -in message -out cms -recip crt -keyopt rsa_padding_mode:oaep")
    assert openssl(f"cms -decrypt -in cms -inkey {keys}/rsa.key -recip crt").stdout == "a message"


def test_the_pin_comes_from_each_source(openssl, keys):
    Path("pin").write_text(f"{PIN}\n")
    file, uri, unset = keys / "p256.key", "pkcs11:object=p256", {"CLOUDHSM_PIN": None}
    certify(openssl, file, CASEMATE_PIN=PIN, CLOUDHSM_PIN="nobody:a-wrong-password")
    certify(openssl, file, CASEMATE_PIN="nobody:a-wrong-password", naming="-provider cloudhsm")
    certify(openssl, file, CLOUDHSM_PIN="file:pin")
    for key in (file, uri):
        certify(openssl, key, "-passin file:pin", **unset)
        certify(openssl, key, data=f"{PIN}\n", **unset)
    for query in (f"pin-value={PIN}", "pin-source=file:pin"):
        certify(openssl, f"{uri}?{query}", **unset)
    if openssl.version < (4, 0):
        certify(openssl, uri, "-keyform engine", naming="-engine cloudhsm", n3fips_password=PIN, **unset)


def test_an_error_names_its_cause(openssl, keys):
    for _ in range(2):
        casemate(f"key generate-asymmetric-pair ec --curve ed25519 --public-label twin --private-label twin-{openssl}")
    Path("cut.key").write_text(re.sub(r"\n.{8}", "\n", (keys / "p256.key").read_text(), count=1))
    for key, variables, cause in (
        (keys / "p256.key", {"CLOUDHSM_PIN": "nobody:a-wrong-password"}, "nobody cannot log in"),
        (keys / "p256.key", {"CLOUDHSM_PIN": None}, "set CASEMATE_PIN"),
        (keys / "p256.key", {"CASEMATE_CONFIG": "missing.toml"}, "missing.toml"),
        ("cut.key", {}, "the reference file is corrupt"),
        ("pkcs11:object=none", {}, "has no such key: pkcs11:object=none"),
        ("pkcs11:object=p256;serial=other", {}, "no configured cluster"),
        (f"pkcs11:object=twin-{openssl}", {}, "several keys match"),
    ):
        failed = openssl(f"req -new -subj /CN=x -key {key}", check=False, **variables)
        assert failed.returncode == 1 and cause in failed.stderr, failed.stderr


@pytest.mark.parametrize("kind", ["rsa", "p256"])
def test_a_format_that_cannot_hold_a_reference_fails_with_that_cause(openssl, keys, kind):
    key, own_command = keys / f"{kind}.key", "rsa" if kind == "rsa" else "ec"
    certify(openssl, key)
    commands = ["pkcs8 -topk8 -nocrypt", "pkcs8 -topk8 -passout pass:a-passphrase", "pkey -outform DER", f"{own_command} -outform DER"]
    commands += ["rsa -outform PVK -pvk-none", "rsa -outform MSBLOB"] if kind == "rsa" else []
    for command in [f"pkcs12 -export -inkey {key} -in crt -passout pass:a-passphrase", *(f"{it} -in {key}" for it in commands)]:
        failed = openssl(command, check=False)
        assert (failed.returncode, failed.stdout) == (1, "") and "cannot leave the HSM" in failed.stderr, f"{command}: {failed.stderr}"

    for command in ("pkey", own_command):
        assert openssl(f"{command} -in {key}").stdout.startswith(REFERENCE)
    openssl(f"pkey -in {key} -pubout -outform DER -out public.der")
    assert openssl.in_software("pkey -pubin -inform DER -in public.der").stdout == (keys / f"{kind}.pub").read_text()


def test_a_certificate_beside_a_reference_needs_no_login(openssl, keys):
    certify(openssl, keys / "p256.key")
    Path("both").write_text((keys / "p256.key").read_text() + Path("crt").read_text())
    assert openssl("x509 -in both", CLOUDHSM_PIN="nobody:a-wrong-password").stdout == Path("crt").read_text()


def write_in_aws_style(public_key):
    """Writes fake.key: the public half, with a small number for the private half."""
    text = run(f"openssl pkey -pubin -in {public_key} -noout -text").stdout
    number = re.sub(r"[\s:]", "", re.search(r"(?:Modulus|pub):\n((?: +.*\n)+)", text)[1])
    if "Modulus" in text:
        fields = ["INT:0", f"INT:0x{number}", "INT:65537", "INT:2624711", *["INT:0"] * 5]
    else:
        fields = ["INT:1", f"FORMAT:HEX,OCT:{'07' * 32}", "EXP:0,OID:prime256v1", f"EXP:1,FORMAT:HEX,BITSTR:{number}"]
    Path("fake.cnf").write_text("asn1 = SEQ:key\n[key]\n" + "".join(f"f{index} = {field}\n" for index, field in enumerate(fields)))
    run("openssl asn1parse -genconf fake.cnf -out fake.der")
    run("openssl pkey -in fake.der -out fake.key")
    run("openssl pkey -in fake.der -traditional -out traditional.key")


@pytest.mark.parametrize("kind", ["rsa", "p256"])
def test_a_file_in_aws_style_finds_its_key_and_never_signs_by_itself(openssl, keys, kind):
    write_in_aws_style(keys / f"{kind}.pub")
    for key, naming in itertools.product(["fake.key", "traditional.key", "fake.der"], openssl.namings):
        certify(openssl, key, naming=naming)
        failed = openssl(f"dgst -sign {key} message", naming, check=False, CLOUDHSM_PIN="nobody:a-wrong-password")
        assert (failed.returncode, failed.stdout) == (1, "") and "nobody cannot log in" in failed.stderr


@pytest.mark.parametrize("algorithm", ["RSA", "RSA -pkeyopt rsa_keygen_primes:3", "EC -pkeyopt group:P-256", "ED25519"])
def test_a_real_key_stays_in_software_in_whichever_order_providers_are_listed(openssl, algorithm):
    for names in ("default casemate", "casemate default", "casemate"):
        providers = "".join(f"{name} = on\n" for name in names.split())
        Path("cnf").write_text(f"openssl_conf = init\n[init]\nproviders = all\n[all]\n{providers}[on]\nactivate = 1\n")
        without_hsm = {"OPENSSL_CONF": "cnf", "CASEMATE_CONFIG": "missing.toml"}
        openssl.in_software(f"genpkey -algorithm {algorithm} -out key", **without_hsm)
        assert "BEGIN PRIVATE KEY" in Path("key").read_text()
        certify(openssl, "key", **without_hsm)


def test_the_sample_loads_the_provider_into_python(keys):
    certify(OPENSSLS[0], keys / "p256.key")
    program = f"import ssl; ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain('crt', '{keys}/p256.key')"
    run(f'/usr/bin/python3 -c "{program}"', OPENSSL_CONF=CHECKOUT / "packaging/examples/openssl-casemate.cnf", CASEMATE_PIN=PIN)


def test_python_and_curl_show_why_a_key_cannot_be_loaded(load_fault):
    key, variables, cause = load_fault
    variables |= {"OPENSSL_CONF": CHECKOUT / "packaging/examples/openssl-casemate.cnf"}
    program = f"import ssl; ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain('crt', '{key}')"
    failed = run(f'/usr/bin/python3 -c "{program}"', check=False, **variables)
    assert cause in failed.stderr and "ssl.SSLError" in failed.stderr, failed.stderr

    with socket.create_server(("127.0.0.1", 0)) as listener:
        failed = run(f"curl --noproxy * --max-time 60 --cert crt --key {key} https://127.0.0.1:{listener.getsockname()[1]}", check=False, **variables)
    assert failed.returncode == 58 and cause in failed.stderr, failed.stderr


@pytest.fixture(scope="module")
def fips_cluster():
    directory = CLUSTER.with_name("fips")
    network = next(it for it in range(251, 255) if not run(f"ss -Hltn 'src 127.{it}.1.1'").stdout)
    run(f"casemate dev up --hsms 1 --mode fips --network {network} --dir {directory} --user-password {PIN.partition(':')[2]}", CASEMATE_CONFIG=None)
    yield {"CASEMATE_CONFIG": directory / "casemate.toml"}
    run(f"casemate dev down --dir {directory}")


def test_a_fips_cluster_does_all_that_it_allows(openssl, fips_cluster):
    for algorithm in ["ED25519", "EC -pkeyopt group:P-384", *(["ML-DSA-65"] if openssl.version >= (3, 5) else []), "RSA"]:
        openssl(f"genpkey -algorithm {algorithm} -out key", **fips_cluster)
        certify(openssl, "key", **fips_cluster)
    certify(openssl, "key", PSS, **fips_cluster)

    openssl.in_software(f"pkeyutl -encrypt -certin -inkey crt {OAEP} -pkeyopt rsa_oaep_md:sha256 -in message -out secret")
    assert openssl(f"pkeyutl -decrypt -inkey key {OAEP} -pkeyopt rsa_oaep_md:sha256 -in secret", **fips_cluster).stdout == "a message"
    assert "FIPS" in openssl("dgst -sha1 -sign key message", check=False, **fips_cluster).stderr


def test_a_reference_and_a_slot_of_the_pkcs11_module_select_their_own_cluster(keys, fips_cluster):
    generate("p256", "p256", ".", **fips_cluster)
    Path("casemate.d").mkdir()
    for source, copy in ((CLUSTER / "casemate.toml", "casemate.toml"), (fips_cluster["CASEMATE_CONFIG"], "casemate.d/second.toml")):
        Path(copy).write_text(re.sub(r'(?m)^ca = "(?!/)', f'ca = "{source.parent}/', source.read_text()))

    for directory in (keys, Path()):
        OPENSSLS[0](f"dgst -sign {directory}/p256.key -out signature message", CASEMATE_CONFIG="casemate.toml")
        OPENSSLS[0].in_software(f"dgst -verify {directory}/p256.pub -signature signature message")

    # A broken file keeps its slot's id.
    Path("casemate.d/broken.toml").write_text("broken")
    listed = run(f"pkcs11-tool --module {os.environ['MODULE']} --show-info --list-slots", CASEMATE_CONFIG="casemate.toml").stdout
    library, version = re.search(r"Library +(.*) \(ver (.*)\)", listed).groups()
    slots = re.findall(r"Slot \d+ \((\w+)\): (.*)", listed)
    assert [int(number, 16) for number, _ in slots] == [0, 2]
    for (number, description), directory in zip(slots, (keys, Path()), strict=True):
        slot = f"slot-id={int(number, 16)};slot-description={quote(description)};library-description={quote(library)};library-version={version}"
        public = OPENSSLS[0](f"pkey -pubout -in pkcs11:{slot};object=p256", CASEMATE_CONFIG="casemate.toml").stdout
        assert public == (directory / "p256.pub").read_text()
    assert "no configured cluster" in OPENSSLS[0]("pkey -in pkcs11:slot-id=1;object=p256", check=False, CASEMATE_CONFIG="casemate.toml").stderr
