"""What `make appliance` writes."""

import subprocess

from processes import ROOT, run


def test_the_same_programs_are_packed_into_the_same_image(image, tmp_path):
    again = image.rebuild(tmp_path, TZ="Asia/Tokyo", TMPDIR=str(tmp_path))
    assert [file.name for file, other in zip(image.files, again.files) if file.read_bytes() != other.read_bytes()] == []


def test_the_root_holds_three_programs_and_nothing_writable(image, tmp_path):
    run("objcopy", "--dump-section", f".initrd={tmp_path}/initrd", image.efi, tmp_path / "copy")
    archive = subprocess.check_output(["zstd", "-dc", tmp_path / "initrd"])
    listing = subprocess.check_output(["cpio", "--list", "--verbose", "--quiet"], input=archive).decode()
    modes = {line.split()[-1]: line.split()[0] for line in listing.splitlines()}
    assert set(modes.values()) == {"dr-xr-xr-x", "-r-xr-xr-x", "-r--r--r--"}
    assert {name for name, mode in modes.items() if mode == "-r-xr-xr-x" and ".so" not in name} == {"init", "bin/casemate-hsmd", "bin/mke2fs"}


def test_the_default_image_has_the_drivers_of_current_servers(default_image, tmp_path):
    run("objcopy", "--dump-section", f".initrd={tmp_path}/initrd", default_image.efi, tmp_path / "copy")
    archive = subprocess.check_output(["zstd", "-dc", tmp_path / "initrd"])
    listing = subprocess.check_output(["cpio", "--list", "--quiet"], input=archive).decode()
    assert [name for name in ("smartpqi", "mpi3mr", "ice", "vmd") if f"-{name}.ko\n" not in listing] == []


def test_other_drivers_change_the_measurements(image, default_image):
    assert all(default_image.expected[pcr] != image.expected[pcr] for pcr in ("pcr4", "pcr9", "pcr11"))


def test_an_unknown_driver_is_named(image, tmp_path):
    variables = {"APPLIANCE_OUTPUT": str(tmp_path), "APPLIANCE_PACKAGES": str(image.packages), "APPLIANCE_DRIVERS": "nvme floppy9"}
    failed = run("make", "-C", ROOT, "appliance", env=variables, check=False)
    assert "no module named floppy9" in failed.stderr and failed.returncode and not list(tmp_path.iterdir())
