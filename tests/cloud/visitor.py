"""A visitor of the console who speaks plain HTTP."""

import contextlib
import html
import http.client
import re
import ssl
from html.parser import HTMLParser
from urllib.parse import urlencode

from processes import wait_for
from tenant import REGION

BASE = f"/console/{REGION}"


class Page(HTMLParser):
    """A response, with its elements as (tag, attributes) and its visible text."""

    def __init__(self, response):
        super().__init__()
        self.status, self.headers, self.body = response.status, response.headers, response.read().decode()
        self.elements, self.text = [], ""

    def parsed(self):
        self.feed(self.body)
        return self

    def handle_starttag(self, tag, attrs):
        self.elements.append((tag, dict(attrs)))

    def handle_data(self, data):
        self.text += data

    def find(self, tag, **wanted):
        return [found for name, found in self.elements if name == tag and wanted.items() <= found.items()]

    def contents(self, tag, element_id=None):
        """The text of the first such element, as a browser reads it."""
        attribute = f' id="{element_id}"' if element_id else ""
        return html.unescape(re.search(f"<{tag}{attribute}[^>]*>\n?(.*?)</{tag}>", self.body, re.DOTALL)[1])

    def hidden(self, *names):
        """The values of the page's inputs with these names."""
        return {name: self.find("input", name=name)[0]["value"] for name in names}

    @property
    def complaint(self):
        """The field at which the page's error is shown, and the error's text."""
        (error,) = self.find("p", id="error")
        return error.get("data-field"), self.contents("p", "error").split("</strong> ", 1)[1]

    def ids(self, section):
        """The resources of a section to which the page links."""
        paths = [link["href"].removeprefix(f"{BASE}/{section}/") for link in self.find("a")]
        return [path for path in paths if path != "new" and path[0] not in "/#"]

    @property
    def next(self):
        return next((link["href"] for link in self.find("a", rel="next")), None)


def unthrottled(request):
    return wait_for(lambda: (page := request()).status != 429 and page)


class Visitor:
    def __init__(self, front_end):
        self.front_end, self.cookie, self.csrf = front_end, "", ""
        self.tls = ssl.create_default_context(cafile=front_end.cloud.ca)

    def fetch(self, method, path, body=None, headers=None):
        """A path without a leading slash is relative to the region."""
        path = path if path.startswith("/") else f"{BASE}/{path}"
        with contextlib.closing(http.client.HTTPSConnection(self.front_end.address, context=self.tls, timeout=60)) as connection:
            connection.request(method, path, body, {"cookie": self.cookie} | (headers or {}))
            return Page(connection.getresponse())

    def request(self, *arguments):
        page = self.fetch(*arguments).parsed()
        self.cookie = page.headers.get("set-cookie", self.cookie).split(";")[0]
        self.csrf = next((field["value"] for field in page.find("input", name="csrf")), self.csrf)
        return page

    def get(self, path, **query):
        return self.request("GET", f"{path}?{urlencode(query)}" if query else path)

    def post(self, path, /, headers=None, **fields):
        return self.request("POST", path, urlencode({"csrf": self.csrf} | fields, doseq=True), headers)

    def submit(self, path, /, **fields):
        """Posts a form that must succeed, and returns the path to which it leads."""
        page = self.post(path, **fields)
        assert page.status == 303, page.text
        return page.headers["location"].split("?")[0]

    def follow(self, path, /, **fields):
        """Posts a form that must succeed, and returns the page to which it leads."""
        page = self.post(path, **fields)
        assert page.status == 303, page.text
        return self.get(page.headers["location"])

    def sign_in(self, credentials, path="/console/sign-in"):
        self.get(path)
        fields = {"access_key_id": "AccessKeyId", "secret_access_key": "SecretAccessKey", "session_token": "SessionToken"}
        # Sign-ins are limited per client address, and all tests share one.
        return unthrottled(lambda: self.post(path, **{name: credentials.get(key, "") for name, key in fields.items()}))

    def is_signed_in(self):
        return self.get("nowhere").status == 404


def visit(account):
    visitor = Visitor(account.cloud.front_end)
    assert visitor.sign_in(account.credentials).status == 303
    assert visitor.is_signed_in()
    return visitor
