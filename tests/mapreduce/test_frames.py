"""Reading the frames of all threads."""

import gc
import subprocess
import sys
import threading

import pytest

from mapreduce.frames import caller_of, current_frames

# One of the thresholds makes a collection due at the allocation of the frame object.
WITH_GARBAGE = """
import gc, threading
from mapreduce.frames import current_frames

for threshold in range(1, 30):
    gc.collect(0)
    gc.set_threshold(threshold)
    cycle = [threading.local()]
    cycle.append(cycle)
    del cycle
    current_frames()
"""

# The callback stands for a finalizer that lets the watched thread run, and the thread then frees its frames.
WITH_ENDING_THREAD = """
import gc, threading
from mapreduce.extensions.calls import intake
from mapreduce.packing.user_code.state.script_code import running_frames

def wait(started, may_end, depth):
    if depth:
        return wait(started, may_end, depth - 1)
    started.set()
    may_end.acquire()

def end_thread(*_):
    if thread.is_alive() and threading.current_thread() is not thread:
        may_end.release()
        thread.join()

threading.main_thread = lambda: thread
intake._LIBRARIES = ("__main__.",)
for threshold in range(1, 80):
    started, may_end = threading.Event(), threading.Lock()
    may_end.acquire()
    thread = threading.Thread(target=wait, args=(started, may_end, 50))
    thread.start()
    started.wait()
    gc.collect(0)
    gc.callbacks.append(end_thread)
    gc.set_threshold(threshold)
    {walk}
    gc.callbacks.clear()
    end_thread()
"""

# An audit hook runs bytecode, so the task's thread may get a turn there and switch the collector off.
WITH_SWITCH_DURING_SAMPLE = """
import gc, sys
from mapreduce.reports.traces.stack_readers import PythonReader

def switch_off(event, _):
    if event == "sys._current_frames":
        gc.disable()
        reader.switch(is_active=False, is_stopped=True)

reader = PythonReader()
sys.addaudithook(switch_off)
reader.switch(is_active=True)
reader.run()
assert not gc.isenabled()
"""


@pytest.mark.slow
@pytest.mark.parametrize("walk", ["list(running_frames())", "intake.wait_of_main_thread()"])
def test_a_thread_that_ends_while_its_stack_is_read_causes_no_crash(walk: str) -> None:
    subprocess.run([sys.executable, "-c", WITH_ENDING_THREAD.format(walk=walk)], check=True, timeout=60)


def test_a_collector_that_a_task_switches_off_during_a_sample_stays_off() -> None:
    subprocess.run([sys.executable, "-c", WITH_SWITCH_DURING_SAMPLE], check=True, timeout=60)


def test_a_thread_local_among_the_garbage_causes_no_deadlock() -> None:
    subprocess.run([sys.executable, "-c", WITH_GARBAGE], check=True, timeout=60)


def test_the_collector_stays_as_the_user_has_set_it() -> None:
    restore = gc.enable if gc.isenabled() else gc.disable
    try:
        for switch, is_enabled in ((gc.enable, True), (gc.disable, False)):
            switch()
            assert threading.get_ident() in current_frames()
            with pytest.raises(AttributeError):
                caller_of(None)
            assert gc.isenabled() == is_enabled
    finally:
        restore()
