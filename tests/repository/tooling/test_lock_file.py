"""What `cargo update` can break in builds that `make test` does not compile."""

import tomllib
from pathlib import Path


def test_the_fips_builds_bindgen_and_prettyplease_use_one_syn():
    packages = tomllib.loads((Path(__file__).resolve().parents[3] / "Cargo.lock").read_text())["package"]
    first, second = (it for package in packages if package["name"] in ("bindgen", "prettyplease") for it in package["dependencies"] if it.split()[0] == "syn")
    assert first == second, "give bindgen the version of prettyplease in Cargo.lock"
