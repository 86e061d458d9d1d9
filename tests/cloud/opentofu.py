"""OpenTofu with the AWS provider, both from conda-forge."""

import platform
import re
from pathlib import Path

from processes import ROOT, run

VERSION = "6.46.0"
SOURCE = "example.test/local/aws"


def documented(section):
    """The HCL of one section of the manual's page."""
    text = (ROOT / "docs/use/cloud/opentofu.md").read_text().split(f"\n## {section}\n")[1].split("\n## ")[0]
    return "\n".join(re.findall(r"```hcl\n(.*?)```", text, re.DOTALL))


def workspace(directory, account, configuration):
    """Initializes `directory` and returns a function that runs `tofu` in it."""
    prefix = Path(
        run(
            ROOT / "tests/support/setup/conda", "opentofu", "opentofu=1.11.5", f"terraform-provider-aws={VERSION}", timeout=1800
        ).stdout.strip()
    )
    architecture = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]
    plugin = directory / "mirror" / SOURCE / VERSION / f"linux_{architecture}" / "terraform-provider-aws"
    plugin.parent.mkdir(parents=True)
    plugin.symlink_to(max(prefix.rglob("terraform-provider-aws*"), key=lambda file: file.stat().st_size))
    (directory / "main.tf").write_text(configuration)
    (directory / "provider.tf").write_text(
        f'terraform {{\n  required_providers {{\n    aws = {{ source = "{SOURCE}" }}\n  }}\n}}\n'
    )

    def tofu(*arguments):
        return run(
            prefix / "bin/tofu", *arguments, "-no-color", env=account.environment, cwd=directory, timeout=900
        ).stdout

    tofu("init", f"-plugin-dir={directory / 'mirror'}")
    return tofu


def edit_every_resource(directory, tofu, edits):
    """Applies the arguments that `edits` has for each resource, and then the original ones. Each time, the next plan must be empty."""
    resources = {it.split("[")[0] for it in tofu("state", "list").split() if not it.startswith("data.")}
    assert resources == edits.keys()
    blocks = ('resource "{}" "{}" {{\n{}\n}}\n'.format(*name.split("."), "\n".join(lines)) for name, lines in edits.items())
    for override in "".join(blocks), "":
        (directory / "override.tf").write_text(override)
        applied = tofu("apply", "-auto-approve")
        assert not override or [it for it in resources if f"# {it}" not in applied] == []
        assert "No changes" in tofu("plan", "-detailed-exitcode")
