import os

from mapreduce.system.mount_table import mounts


def test_a_row_gives_its_paths_as_the_file_system_spells_them(tmp_path):
    row = b"36 35 98:2 /a\\134b /my\\040disk\\012\xff\r rw master:1 - nfs4  rw,vers=4"
    (tmp_path / "table").write_bytes(row + b"\n")
    point = os.fsdecode(b"/my disk\n\xff\r")
    assert mounts(str(tmp_path / "table")) == [
        ("nfs4", "", os.makedev(98, 2), "/a\\b", point, "rw,vers=4", row)
    ]


def test_a_system_without_the_table_has_no_mounts(tmp_path):
    assert mounts(str(tmp_path / "none")) == []
