"""Says which results stay until they are fetched or removed; see `p2p.answers.unfetched`.

Peers apply this rule to what earlier releases have stored too, whose plans state it less directly.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

import re
from typing import Final

from mapreduce.packing.specs.spec import JobPlan
from mapreduce.plan import LAUNCH_STEP
from mapreduce.reports.traces.session_names import session_job_in

FOR_GOOD_S: Final = 100 * 365 * 86400.0  # messages carry only finite times
_OF_LAUNCH: Final = re.compile(r", launch [0-9a-f]{12}$")  # see `p2p.client.sending.launched`


def is_inner(plan: JobPlan) -> bool:
    """Whether a script or pool has submitted the job, to read the result itself."""
    if plan.is_inner is not None:
        return plan.is_inner
    is_of_launch = plan.reuse is not None and _OF_LAUNCH.search(plan.name) is not None
    return is_of_launch or session_job_in(plan.name) is not None


def stays_until_fetched(plan: JobPlan) -> bool:
    """Whether the job's result neither expires nor yields before somebody has fetched it."""
    # Release 0.14 set only `lists_failure` for a job with a chosen id or kept steps, and for a launch. It
    # gave a detached script a time to live that its user had not chosen.
    is_detached = plan.steps[0].name == LAUNCH_STEP and plan.name.startswith("python ")
    return (plan.awaits_reader or plan.lists_failure or is_detached) and not is_inner(plan)
