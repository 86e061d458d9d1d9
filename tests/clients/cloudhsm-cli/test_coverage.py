"""Runs last: every command of the CloudHSM CLI has succeeded in some test."""

import pytest
from hsm import SUCCEEDED

SIGNATURES = "ecdsa rsa-pkcs rsa-pkcs-pss ed25519 ed25519ph ml-dsa"
WRAPS = "aes-gcm cloudhsm-aes-gcm aes-no-pad aes-pkcs5-pad aes-zero-pad rsa-aes rsa-oaep rsa-pkcs"
COMMANDS = {
    "": "interactive login logout",
    "cluster": "activate hsm-info",
    "cluster mtls": "register-trust-anchor deregister-trust-anchor list-trust-anchors set-enforcement get-enforcement",
    "crypto sign": SIGNATURES,
    "crypto verify": SIGNATURES,
    "key": "generate-file list delete set-attribute share unshare replicate",
    "key generate-symmetric": "aes generic-secret",
    "key generate-asymmetric-pair": "rsa ec ml-dsa",
    "key import": "pem",
    "key wrap": WRAPS,
    "key unwrap": WRAPS,
    "quorum token-sign": "generate list delete list-quorum-values set-quorum-value list-timeouts set-timeout",
    "user": "create delete list change-password replicate",
    "user change-mfa": "token-sign",
    "user change-quorum token-sign": "register",
}


def test_every_command_was_used(request):
    if request.config.option.keyword or request.config.option.file_or_dir:
        pytest.skip("only some tests were selected")
    commands = [f"{group} {name}".split() for group, names in COMMANDS.items() for name in names.split()]
    used = [line.split() for line in SUCCEEDED]
    assert [command for command in commands if all(words[: len(command)] != command for words in used)] == []
    assert any("mfa-token-sign" in words for words in used)
