"""Headless Chromium, driven as a user drives it. Set CASEMATE_SCREENSHOTS to a directory to keep pictures of each step."""

import base64
import contextlib
import fcntl
import functools
import hashlib
import os
import shutil
import ssl
from pathlib import Path

from processes import BIN, run, wait_for
from selenium import webdriver
from selenium.common.exceptions import WebDriverException
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys

os.environ.update(SE_OFFLINE="true", SE_AVOID_STATS="true")
FLAGS = [
    "--headless",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*",
    "--window-size=1360,1000",
    "--hide-scrollbars",
]
WIDTHS = {"phone": 375, "desktop": 1360}
# The texts of the states, results and controls that reach beyond the window.
OUT_OF_SIGHT = """return [...document.querySelectorAll("main, .badge, td, a, button, input, select")]
    .filter(it => it.checkVisibility() && it.getBoundingClientRect().right > arguments[0]).map(it => it.outerHTML.slice(0, 200))"""
AXE = "axe-core@4.14.1"
# Each rule that the page violates, with the elements that violate it.
VIOLATIONS = """return axe.run().then(result => result.violations.map(rule => [rule.id, ...rule.nodes.map(it => `${it.html.slice(0, 200)} ${it.failureSummary}`)]))"""


@functools.cache
def axe_source():
    directory = BIN / AXE
    directory.mkdir(exist_ok=True)
    script = directory / "node_modules/axe-core/axe.min.js"
    with open(directory / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not script.exists():
            run("npm", "install", "--ignore-scripts", "--no-audit", "--no-fund", "--prefix", directory, AXE, timeout=1800)
    return script.read_text()


def program(name):
    path = shutil.which(name)
    assert path, f"{name} is not installed: run tests/support/setup/install tests/cloud/packages.txt"
    return path


def key_fingerprint(front_end):
    host, port = front_end.address.split(":")
    return fingerprint(ssl.get_server_certificate((host, int(port)), ca_certs=front_end.cloud.ca))


def fingerprint(certificate):
    pem = run("openssl", "x509", "-noout", "-pubkey", input=certificate).stdout
    return base64.b64encode(hashlib.sha256(base64.b64decode("".join(pem.splitlines()[1:-1]))).digest()).decode()


class Browser(contextlib.AbstractContextManager):
    """Downloads go to `directory`."""

    def __init__(self, front_end, directory, also_trusted=()):
        options = webdriver.ChromeOptions()
        options.binary_location = program("chromium")
        # Chromium caches nothing from a server whose certificate error was merely ignored.
        trust = f"--ignore-certificate-errors-spki-list={','.join([key_fingerprint(front_end), *also_trusted])}"
        for flag in [*FLAGS, trust, f"--user-data-dir={directory / 'profile'}", *(["--no-sandbox"] if os.geteuid() == 0 else [])]:
            options.add_argument(flag)
        preferences = {"download.default_directory": str(directory), "credentials_enable_service": False}
        options.add_experimental_option("prefs", preferences)
        options.set_capability("goog:loggingPrefs", {"browser": "SEVERE"})
        self.driver = webdriver.Chrome(options, webdriver.ChromeService(program("chromedriver")))
        self.url = front_end.url

    def __exit__(self, kind, *_):
        try:
            # Script errors and violations of the content security policy. Error pages count as "network".
            problems = [entry for entry in self.driver.get_log("browser") if entry["source"] != "network"]
            assert kind or not problems, problems
        finally:
            self.driver.quit()

    def retry(self, step):
        """Repeats `step` until it is true, because a page may be loading or replacing a live part."""

        def attempt():
            with contextlib.suppress(WebDriverException):
                return step()
            return False

        return wait_for(attempt, self.text)

    def text(self, selector="body"):
        return self.driver.execute_script("return [...document.querySelectorAll(arguments[0])].map(it => it.innerText).join('\\n')", selector)

    def see(self, text, selector="body"):
        self.retry(lambda: text in self.text(selector))

    def element(self, selector):
        return self.retry(lambda: self.driver.find_element(By.CSS_SELECTOR, selector))

    def navigate(self, step):
        """Waits until `step` has led to another page, whose script has run."""
        self.driver.execute_script("window.previous = true")
        step()
        self.retry(lambda: self.driver.execute_script("return !window.previous && document.readyState == 'complete'"))

    def press(self, *keys):
        webdriver.ActionChains(self.driver).send_keys(*keys).perform()

    def enter(self, *keys):
        self.navigate(lambda: self.press(*keys, Keys.ENTER))

    def wait_for_refresh(self):
        """The page has applied its first live update once it has fetched the second."""
        script = "return performance.getEntriesByType('resource').filter(it => it.initiatorType == 'fetch').length > 1"
        self.retry(lambda: self.driver.execute_script(script))

    def wait_for_focus(self, selector):
        self.retry(lambda: self.driver.execute_script("return document.activeElement.matches(arguments[0])", selector))

    def activate(self, label):
        """Clicks the first link or button with this text, in one step that no live update can interrupt."""
        script = """const control = [...document.querySelectorAll("a, button:enabled")].find(it => it.innerText == arguments[0]);
                    control?.click();
                    return Boolean(control)"""
        wait_for(lambda: self.driver.execute_script(script, label), self.text)

    def click(self, label):
        self.navigate(lambda: self.activate(label))

    def fill(self, **values):
        for name, value in values.items():
            field = self.element(f"main [name={name}]")
            if field.tag_name != "select":
                field.clear()
            field.send_keys(value)

    def value(self, name):
        return self.retry(lambda: [self.driver.find_element(By.CSS_SELECTOR, f"main [name={name}]:not([type=hidden])").get_property("value")])[0]

    def paste(self, name, text):
        """Unlike a script's assignment, this obeys a field's limits."""
        field = self.element(f"main [name={name}]:not([type=hidden])")
        field.clear()
        field.click()
        self.driver.execute_cdp_cmd("Input.insertText", {"text": text})

    def upload(self, name, file):
        """Returns what the page will send for the file."""
        area = self.element(f"#{name}")
        self.driver.execute_script("arguments[0].value = ''; arguments[0].setCustomValidity('unread')", area)
        self.element(f"[data-fills={name}]").send_keys(str(file))
        self.retry(lambda: area.get_property("validationMessage") != "unread")
        return area.get_property("value")

    def sign_in(self, account):
        self.driver.get(f"{self.url}/console/")
        self.wait_for_focus("#access_key_id")
        self.picture("sign-in")
        self.enter(account.credentials["AccessKeyId"], Keys.TAB, account.credentials["SecretAccessKey"])
        self.see(account.id)

    def resize(self, width, height):
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False})

    def violations(self):
        """What axe-core finds on the page, in the light and in the dark theme."""
        if not self.driver.execute_script("return Boolean(window.axe)"):
            self.driver.execute_script(axe_source())
        found = []
        for scheme in "dark", "light":
            self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": [{"name": "prefers-color-scheme", "value": scheme}]})
            found += self.driver.execute_script(VIOLATIONS)
        return found

    def picture(self, name):
        """Checks that the page fits a phone and a desktop, and that it is accessible on both."""
        for device, width in WIDTHS.items():
            self.resize(width, 600)
            assert self.driver.execute_script(OUT_OF_SIGHT, width) == [], f"{name} on a {device}"
            if directory := os.environ.get("CASEMATE_SCREENSHOTS"):
                self.resize(width, min(2400, self.driver.execute_script("return document.documentElement.scrollHeight")))
                self.driver.save_screenshot(Path(directory, f"{name}-{device}.png"))
            violations = self.violations()
            assert not violations, f"{name} on a {device}: {violations}"
        self.driver.execute_cdp_cmd("Emulation.clearDeviceMetricsOverride", {})
