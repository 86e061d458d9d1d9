"""Sends one request with requests-aws4auth or aws-requests-auth, and prints the response's body.

python call.py LIBRARY SERVICE HEADERS_AS_JSON BODY
"""

import importlib
import json
import os
import sys
from urllib.parse import urlsplit

library, service, headers, body = sys.argv[1:]
url, region, key, secret, token = (os.environ[f"AWS_{it}"] for it in ("ENDPOINT_URL", "DEFAULT_REGION", "ACCESS_KEY_ID", "SECRET_ACCESS_KEY", "SESSION_TOKEN"))
if library == "requests-aws4auth":
    auth = importlib.import_module("requests_aws4auth").AWS4Auth(key, secret, region, service, session_token=token)
else:
    auth = importlib.import_module("aws_requests_auth.aws_auth").AWSRequestsAuth(key, secret, urlsplit(url).netloc, region, service, token)
response = importlib.import_module("requests").post(url, body, headers=json.loads(headers), auth=auth, verify=os.environ["AWS_CA_BUNDLE"], timeout=60)
print(response.text)
