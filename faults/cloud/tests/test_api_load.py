"""The load records enough for the checker to miss no key."""

from pathlib import Path
from unittest import mock

import pytest
from api_load import ApiLoad
from botocore.exceptions import ClientError
from checker import acknowledged_writes_hold
from history import History, Recorder
from ledger import Ledger


@pytest.mark.parametrize(
    ("subject", "operation"), [("key_to_disable", "disable_key"), ("deletion_to_cancel", "cancel_key_deletion"), ("grant_to_revoke", "revoke_grant")]
)
def test_the_key_of_a_revocation_must_not_vanish(subject: str, operation: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ledger.RETRY_SECONDS", 0)
    kms, customer = mock.Mock(), mock.Mock()
    clients = customer.balanced.return_value = {"kms": kms}
    kms.meta.method_to_api_mapping = {operation: operation}
    kms.exceptions.NotFoundException, kms.exceptions.DisabledException = ClientError, PermissionError
    for write in kms.create_key, kms.create_grant, getattr(kms, operation):
        write.return_value = {"KeyMetadata": {"KeyId": "key"}, "GrantId": "grant", "ResponseMetadata": {}}
    for read in kms.describe_key, kms.encrypt, kms.list_grants:
        read.side_effect = ClientError({"Error": {"Code": "NotFoundException"}}, "read")

    ledger = Ledger(Recorder(tmp_path / "history.jsonl"))
    revoke = getattr(ApiLoad(customer, mock.Mock(), ledger, mock.Mock(), seed=1), subject)(clients)
    revoke(clients)
    ledger.verify()

    (finding,) = acknowledged_writes_hold(History.load(tmp_path / "history.jsonl"))
    assert finding.text.startswith("CreateKey key (write 0): NotFoundException")
