"""Who owns what root creates. `tests/cli/test_layout.py` checks that for all files of a busy node."""

import os
import subprocess

import pytest

from pychain.cli.doctor.files import check_files
from pychain.system.files import atomic_replace, make_directory, open_internal, write_whole
from pychain.system.networks import data_directory
from pychain.system.owners import create_for_owner
from tests.support.users import require_other_users

ROOT, SERVICE, STRANGER = 0, 4321, 5432


@pytest.fixture(autouse=True)
def other_users() -> None:
    require_other_users()


def replace_file(path):
    with atomic_replace(path) as file:
        file.write(b"new")


WRITERS = {
    "atomic_replace": replace_file,
    "write_whole": lambda path: write_whole(path, b"new"),
    "open_internal": lambda path: os.close(open_internal(path, os.O_WRONLY)),
    "make_directory": make_directory,
    "library": lambda path: (create_for_owner(path), path.touch()),
}


@pytest.fixture(params=WRITERS)
def owner_after_writing(request):
    def write(path):
        WRITERS[request.param](path)
        return path.stat().st_uid

    return write


def make_folder(path, owner):
    path.mkdir(mode=0o700)
    os.chown(path, owner, owner)
    return path


@pytest.fixture
def datadir(tmp_path):
    """A service's data directory, which is a link, as under systemd."""
    (tmp_path / "my service").symlink_to(make_folder(tmp_path / "private", SERVICE))
    return data_directory(str(tmp_path / "my service"), "main")


def test_new_file_goes_to_the_service(datadir, owner_after_writing):
    make_directory(datadir / "a" / "b")

    assert owner_after_writing(datadir / "new") == SERVICE
    assert owner_after_writing(datadir / "a" / "b" / "new") == SERVICE


def test_new_file_in_roots_subfolder_goes_to_the_service(datadir, owner_after_writing):
    volume = make_folder(datadir / "state", ROOT)
    volume.chmod(0o770)

    assert owner_after_writing(volume / "new") == SERVICE
    assert volume.stat().st_uid == ROOT


@pytest.mark.parametrize("owner", [ROOT, STRANGER])
def test_existing_file_keeps_its_owner(datadir, owner_after_writing, owner):
    owner_after_writing(datadir / "old")
    os.chown(datadir / "old", owner, owner)

    assert owner_after_writing(datadir / "old") == owner


def test_file_outside_stays_roots(datadir, tmp_path, owner_after_writing):
    home = make_folder(tmp_path / "private-home", SERVICE)

    assert owner_after_writing(home / "one") == ROOT
    assert owner_after_writing(datadir / ".." / home.name / "two") == ROOT
    assert owner_after_writing(data_directory(str(home / "roots-node"), "main")) == ROOT


@pytest.mark.parametrize("owner", [ROOT, STRANGER])
def test_link_gives_the_service_nothing_in_a_foreign_folder(datadir, tmp_path, owner_after_writing, owner):
    (datadir / "state").symlink_to(make_folder(tmp_path / "foreign", owner))

    assert owner_after_writing(datadir / "state" / "new") == ROOT


def test_store_on_another_disk_stays_usable(datadir, tmp_path):
    (datadir / "state").symlink_to(make_folder(tmp_path / "disk", SERVICE))

    create_for_owner(datadir / "state" / "lock.mdb")

    assert (tmp_path / "disk" / "lock.mdb").stat().st_uid == SERVICE


@pytest.mark.parametrize(("mode", "owner"), [(0o770, SERVICE), (0o755, ROOT), (0o1777, ROOT)])
def test_roots_volume_is_the_services_only_through_its_group(datadir, owner_after_writing, mode, owner):
    create_for_owner(datadir / ".lock")
    os.chown(datadir, ROOT, ROOT)
    datadir.chmod(mode)

    assert owner_after_writing(datadir / "new") == owner


def test_roots_doctor_finds_a_locked_out_service_and_its_advice_repairs_it(datadir):
    (datadir / "pychain.toml").touch()
    (datadir / "pychain.toml").chmod(0o644)
    (datadir / "lost+found").mkdir(mode=0o700)
    assert next(check_files(datadir)).ok

    (datadir / "node.log").touch(mode=0o600)
    finding = next(check_files(datadir))
    assert "node.log" in finding.message

    subprocess.run(["sh", "-c", finding.advice.removeprefix("sudo ")], check=True)
    assert (datadir / "node.log").stat().st_uid == SERVICE
