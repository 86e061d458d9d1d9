"""KMS keys whose results are verified outside KMS."""

from botocore.exceptions import ClientError
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from kms_keys import create, public_key


def error_of(call, **request):
    """The error code, or `None` if the call succeeds."""
    try:
        call(**request)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return None


class Signer:
    def __init__(self, account):
        self.kms = account.kms
        self.arn = create(self.kms, KeySpec="ECC_NIST_P256", KeyUsage="SIGN_VERIFY")
        self.public = public_key(self.kms, self.arn)

    def sign(self):
        """Raises `InvalidSignature` if KMS has used another key."""
        signature = self.kms.sign(KeyId=self.arn, Message=b"text", SigningAlgorithm="ECDSA_SHA_256")["Signature"]
        self.public.verify(signature, b"text", ec.ECDSA(hashes.SHA256()))
