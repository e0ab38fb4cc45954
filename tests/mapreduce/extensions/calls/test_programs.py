"""A program is packed again exactly when it has changed, and large values travel as files."""

import os
import pickle
import sys
import threading
from contextlib import closing
from pathlib import Path
from types import ModuleType, SimpleNamespace

import pytest

from mapreduce.errors import JobDefinitionError
from mapreduce.extensions.calls import large_globals, pickle_pieces, programs
from mapreduce.extensions.calls.large_values import LargeValues
from mapreduce.extensions.calls.pickle_pieces import unpickler_of
from mapreduce.extensions.calls.programs import Packer, Series
from mapreduce.packing.user_code.imported_names import in_pickle
from mapreduce.packing.user_code.inherited.preamble import directory_in
from mapreduce.system.sharing.lazy_share import LazyShare, ShareTicket
from mapreduce.system.sharing.paths import SharedPaths

SCRIPT = """
import dataclasses, enum, functools
class Mode(enum.Enum):
    FAST = 1
SMALL, LARGE = {"rates": [1]}, bytearray(1 << 20)
@dataclasses.dataclass
class Config:
    depth: int = 1
    hidden = [1]
class Counted:
    def __init__(self, function):
        functools.update_wrapper(self, function)
        self.factor = 1
    def __call__(self): return self.factor
@Counted
def wrapped(): pass
def helper(default=[]): return 1
def work(name): return SMALL, LARGE, getattr(Config, name), helper(), wrapped(), Mode, LATER
"""


@pytest.fixture
def store(tmp_path):
    store = LargeValues(str(tmp_path))
    yield store
    store.close()


@pytest.fixture
def script(monkeypatch):
    main = ModuleType("__main__")
    monkeypatch.setitem(sys.modules, "__main__", main)
    monkeypatch.setattr(sys, "argv", ["script"])
    exec(SCRIPT, vars(main))
    return main


def program_after_a_pause(packer, function):
    packer.expire()
    return packer.prepare([function], {})[0]


def arguments_of(call):
    paths = {value.digest: value.path for value in call.large}
    load = pickle_pieces.unpickler_of(call.pieces, paths.__getitem__).load
    count, _ = load()
    load()
    return [load() for _ in range(count)]


@pytest.mark.slow
def test_an_unchanged_program_is_not_packed_again(store, script, monkeypatch):
    packer = Packer(store, None, ())
    first = program_after_a_pause(packer, script.work)
    monkeypatch.delattr(programs, "pack")
    script.unrelated = 1
    assert program_after_a_pause(packer, script.work) is first


@pytest.mark.parametrize(
    "change",
    [
        "SMALL['rates'].append(2)",
        "LARGE[-1] = 1",
        "LATER = None",
        "del SMALL",
        "Config.hidden.append(2)",
        "Config.added = 1",
        "Config.__len__ = lambda self: 1",
        "helper.__code__ = (lambda default: 2).__code__",
        "helper.__defaults__[0].append(1)",
        "helper.calls = 1",
        "wrapped.factor = 2",
        "Mode.FAST.rate = 2",
        "import sys; sys.argv.append('--fast')",
    ],
)
def test_any_change_gives_a_new_program(store, script, change):
    packer = Packer(store, None, ())
    first = program_after_a_pause(packer, script.work)
    exec(change, vars(script))
    assert program_after_a_pause(packer, script.work).code != first.code


def test_a_burst_without_share_does_not_ask_for_the_directory(store, script, monkeypatch):
    """The system call would release the GIL, and so cut the burst into small batches."""
    monkeypatch.setattr(programs, "PACKING_SHARE", 1e-9)
    packer = Packer(store, None, ())
    first = program_after_a_pause(packer, script.work)
    with monkeypatch.context() as patch:
        patch.delattr(os, "getcwd")
        program, _ = packer.prepare([script.work], {})
    assert program is first


def test_with_share_each_call_of_a_burst_has_the_present_directory(store, script, monkeypatch, tmp_path):
    monkeypatch.setattr(programs, "PACKING_SHARE", 1e-9)
    share = SimpleNamespace(ticket=ShareTicket("share", 1, SharedPaths(str(tmp_path), (".",))))
    lazy_share = LazyShare(lambda _failures: share)
    lazy_share.open()
    packer = Packer(store, None, (), lazy_share=lazy_share)
    program_after_a_pause(packer, script.work)
    monkeypatch.chdir(tmp_path)
    program, _ = packer.prepare([script.work], {})
    assert directory_in(program.code.job) == os.getcwd()


def test_an_equal_dictionary_in_the_place_of_a_global_is_a_change(store, script):
    exec("EMPTY = {}; HOLDER = [EMPTY]; same = lambda: HOLDER[0] is EMPTY", vars(script))
    packer = Packer(store, None, ())
    first = program_after_a_pause(packer, script.same)
    script.HOLDER[0] = {}
    assert program_after_a_pause(packer, script.same).code != first.code


@pytest.mark.parametrize("max_maps", [0, 100])
@pytest.mark.parametrize("order", ["C", "F"])
def test_a_write_to_a_large_array_stays_in_its_call(store, monkeypatch, max_maps, order):
    numpy = pytest.importorskip("numpy")
    monkeypatch.setattr(pickle_pieces, "MAX_MAPS", max_maps)
    monkeypatch.setattr(pickle_pieces, "_maps", set())
    array = numpy.arange(60_000.0).reshape((200, 300), order=order)
    frozen = array.copy(order)
    frozen.setflags(write=False)
    packer = Packer(store, None, ())
    program, call = packer.prepare([max, array, array, frozen, bytearray(1 << 20)], {})
    monkeypatch.setattr(programs.call_mapper, "_definitions", program.step.mapper.definitions)
    first, same, equal, plain = arguments_of(call)
    assert len(pickle_pieces._maps) == min(max_maps, 2)
    first[:] = 0
    assert same is first
    assert not equal.flags.writeable
    assert type(plain) is bytearray
    assert (equal == array).all()
    assert (arguments_of(call)[0] == array).all()


def test_joined_pieces_are_a_plain_pickle(store):
    array = pytest.importorskip("numpy").arange(60_000.0)
    writer = pickle_pieces.PieceWriter(store)
    pickle.dump(array, writer, protocol=5)
    writer.cut()
    files = {value.digest: Path(value.path).read_bytes() for value in writer.large}
    assert (pickle.loads(b"".join(files.get(piece, piece) for piece in writer.pieces)) == array).all()


def test_a_large_global_leaves_the_code_and_is_stored_once_for_all_programs(store, script):
    packer = Packer(store, None, ())
    packer.stores_globals = True
    first = program_after_a_pause(packer, script.work)
    script.SMALL.clear()
    second = program_after_a_pause(packer, script.work)
    assert len(first.code.job) < pickle_pieces.LARGE_BYTES
    assert first.code != second.code
    assert first.large == second.large != ()
    assert script.LARGE in first.whole_code().job
    assert b"large_globals" not in first.whole_code().job


def test_the_modules_that_a_stored_global_needs_are_still_found(store, monkeypatch):
    monkeypatch.setattr(large_globals, "MAX_INLINE_BYTES", 0)
    stream = large_globals.ProgramStream(store)
    table = [*(f"word{number}" for number in range(50_000)), pytest.ExitCode.OK]
    pickle.dump(table, stream, protocol=5)
    pickled = stream.getvalue()
    assert len(pickled) < 1000
    assert pytest.ExitCode.__module__ in in_pickle(pickled)
    assert pickle.loads(pickled)(store.side_files(stream.large)) == table


@pytest.mark.slow
def test_an_error_names_the_variable_that_cannot_be_pickled(store, script):
    packer = Packer(store, None, ())
    lock = threading.Lock()
    script.SMALL["lock"] = lock
    with pytest.raises(JobDefinitionError, match=r"^the global `SMALL` cannot be sent.*initializer.*Manager"):
        packer.prepare([script.work], {})
    with pytest.raises(TypeError, match="the call's argument 'key' cannot"):
        packer.prepare([max, 1], {"key": lock})
    with pytest.raises(TypeError, match="the variable `lock` of the call's function"):
        packer.prepare([lambda: lock], {})


@pytest.mark.slow
def test_a_shared_memory_map_is_written_through_any_view_while_it_has_its_name(store, tmp_path, monkeypatch):
    numpy = pytest.importorskip("numpy")
    mapped = numpy.memmap(tmp_path / "out", "i4", mode="w+", offset=12, shape=(2, 3), order="F")

    def sent(array):
        program, call = Packer(store, None, (), share_memmaps=True).prepare([len, array], {})
        monkeypatch.setattr(programs.call_mapper, "_definitions", program.step.mapper.definitions)
        return arguments_of(call)[0]

    sent(mapped[1, ::-2])[:] = 1, 2
    sent(numpy.asarray(mapped).T)[1, 0] = 3
    assert mapped.tolist() == [[0, 3, 0], [2, 0, 1]]
    assert sent(mapped).filename is not None
    (tmp_path / "out").unlink()
    assert not sent(mapped).flags.writeable


def test_the_calls_of_a_series_may_mix_atoms_with_other_arguments() -> None:
    with closing(LargeValues(None)) as large:
        packer = Packer(large, None, ())
        series = Series()
        for arguments in [(1,), ("a",), (["a", "a"],), (2.5,), ("11", 2), (), ("\udc80",), (1 << 300,)]:
            _, call = packer.prepare((print, *arguments), {}, series)
            load = unpickler_of(call.pieces, str).load
            assert load() == (len(arguments), ())
            assert load() is print
            assert tuple(load() for _ in arguments) == arguments
