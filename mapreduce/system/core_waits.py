"""How long a thread has waited for a core. This tells a busy machine from slow work.

Shell: reads /proc.
"""

from __future__ import annotations

from mapreduce.system.kernel_figures import SCHEDULING, figures_in


def ran_and_waited_s(thread_id: int = 0) -> tuple[float, float]:
    """Return the thread's time on a core, and in the queue for one; zeros if the system does not say.

    Args:
        thread_id: By default it is the calling thread; see `figures_in`.
    """
    try:
        ran_ns, waited_ns = figures_in(SCHEDULING, thread_id)[:2]
    except ValueError:
        return 0.0, 0.0
    return ran_ns / 1e9, waited_ns / 1e9
