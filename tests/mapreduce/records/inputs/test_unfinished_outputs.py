"""What a killed job has left looks like an input, but lacks parts."""

import pytest

from mapreduce.errors import InputError
from mapreduce.records.inputs.split_planning import expand

fsspec = pytest.importorskip("fsspec")


@pytest.mark.parametrize("scheme", ["", "memory://"])
@pytest.mark.parametrize("pattern", ["", "/out", "/out/part-*"])
@pytest.mark.parametrize("marks", [[], ["_temporary"], ["_temporary", "_SUCCESS"]])
@pytest.mark.parametrize("folder", ["", "day=1/"])
def test_an_unfinished_output_is_refused(tmp_path, scheme, pattern, marks, folder):
    system, root = fsspec.url_to_fs(f"{scheme}{tmp_path}")
    system.mkdir(f"{root}/out/{folder}")
    system.pipe({f"{root}/out/{name}": b"a\n" for name in [f"{folder}part-00000", *marks]})
    given = f"{scheme}{tmp_path}{pattern}".replace("part-*", f"{folder}part-*")
    try:
        if marks == ["_temporary"]:
            with pytest.raises(InputError, match=r"may lack parts.*remove .*out/_temporary"):
                expand([given])
        else:
            assert len(expand([given])) == 1
    finally:
        system.rm(f"{root}/out", recursive=True)
