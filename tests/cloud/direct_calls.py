"""Signed calls without an SDK's client, which cost little and can be abandoned."""

import contextlib
import http.client
import json
import re
import ssl
import time
import urllib.parse

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from tenant import REGION

QUERY_VERSIONS = {"iam": "2010-05-08", "sts": "2011-06-15"}


class Connection(contextlib.AbstractContextManager):
    def __init__(self, front_end):
        self.url = front_end.url
        self.http = http.client.HTTPSConnection(front_end.address, context=ssl.create_default_context(cafile=front_end.cloud.ca), timeout=120)

    def __exit__(self, *_):
        self.http.close()

    def send(self, credentials, action, members, user_agent):
        """`action` is as in a policy."""
        service, operation = action.split(":")
        if service == "kms":
            body, headers = json.dumps(members), {"Content-Type": "application/x-amz-json-1.1", "X-Amz-Target": f"TrentService.{operation}"}
        else:
            body = urllib.parse.urlencode({"Action": operation, "Version": QUERY_VERSIONS[service]} | members)
            headers = {"Content-Type": "application/x-www-form-urlencoded"}
        request = AWSRequest("POST", self.url + "/", headers | {"User-Agent": user_agent}, body.encode())
        signer = Credentials(credentials["AccessKeyId"], credentials["SecretAccessKey"], credentials.get("SessionToken"))
        SigV4Auth(signer, service, REGION).add_auth(request)
        self.http.request("POST", "/", body.encode(), dict(request.headers))

    def receive(self):
        """The error code or `None`, and the members. XML's are not nested."""
        response = self.http.getresponse()
        text = response.read().decode()
        members = dict(re.findall(r"<(\w+)>([^<]*)</", text)) if text.startswith("<") else json.loads(text or "{}")
        return None if response.status == 200 else members.get("Code") or members["__type"], members

    def abandon(self, after_seconds):
        """The next call connects again."""
        time.sleep(after_seconds)
        self.http.close()
