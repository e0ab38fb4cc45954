"""Python imports this before the script of `ringreduce python`. It installs the stand-in, and hides itself.

So Python itself runs the script, with its own arguments, `sys.path`, `__main__` and exit code.
Subprocesses find nothing of this in their environment.
"""

import os
import sys

VARIABLE = "_RINGREDUCE_PYTHON"  # JSON: the arguments of `install_for_script`, and the user's variables


def _start() -> None:
    at_start = set(sys.modules)
    import json

    options, command_start, users_values = json.loads(os.environ.pop(VARIABLE))
    sys.path.remove(os.path.dirname(__file__))
    for name, value in users_values.items():
        if value is None:
            del os.environ[name]
        else:
            os.environ[name] = value

    __import__("ringreduce")  # which lets sessions find the ring
    from mapreduce.extensions.stand_in.installation import install_for_script
    from mapreduce.packing.user_code.short_tracebacks import keep_tracebacks, shorten_tracebacks

    if life := options.pop("life", None):  # of --detach
        from p2p.extensions.each_and_launch.client.detached.watching import begin

        options["share"] = begin(life)
    for name in sorted(sys.modules.keys() - at_start):
        if file := _hidden_by(name):
            problem = f"ringreduce needs another module named {name}; rename {file}"
            print(f"warning: all pools run on this machine: {problem}", file=sys.stderr, flush=True)
            os.execv(sys.executable, sys.orig_argv)
    if options.pop("traceback", False):
        keep_tracebacks()
    else:
        shorten_tracebacks()
    install_for_script(options, command_start, is_detached=bool(life))
    # Run the module that this one hides. If there is none, `site` expects just this ImportError.
    del sys.modules[__name__]
    __import__(__name__)


def _hidden_by(name: str) -> str | None:
    """Return the file that the script would have imported instead of a module that is now loaded."""
    from importlib.machinery import PathFinder

    loaded = getattr(sys.modules[name], "__spec__", None)
    if "." in name or loaded is None or not loaded.has_location:
        return None
    script = os.path.realpath(sys.argv[0] or "-")  # for "-c" and "-m", its folder is the current one
    own = PathFinder.find_spec(name, [script if os.path.isdir(script) else os.path.dirname(script)])
    if own is None or own.origin is None:
        return None
    return None if os.path.realpath(own.origin) in (script, os.path.realpath(loaded.origin)) else own.origin


if __name__ == "sitecustomize":
    _start()
