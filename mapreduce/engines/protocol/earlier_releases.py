"""The rule for a job that an earlier release has left unfinished: it fails, and none of its tasks runs.

Task numbers, runs and tapes follow the rules of the release that made them. Going on by other rules could
give a wrong result.

=========================  ===============================================================================
a keeper of a queued job   elects a leader at once, since only a leader can record an end
the leader                 fails the job in the proposal with which it takes over, so it grants nothing
=========================  ===============================================================================

No worker hears a leader of that release (`membership.features`). The job ends like any other that fails, so
its cached results, its trace and a script's saved files stay. A job that had ended is not changed.
"""

from __future__ import annotations

from typing import Final

from mapreduce.engines.protocol.outcome import Failure
from mapreduce.errors import JobError
from mapreduce.packing.specs.spec import JobPlan
from membership.features import LEVEL

EARLIER_RELEASE: Final = Failure(
    kind=JobError.__name__,
    message=(
        "an earlier release of ringreduce submitted this job, and the peers were upgraded before it ended: "
        "run it again (with a new job id, if you chose one). Ring files and the results of cache= are kept"
    ),
)


def is_of_earlier_release(plan: JobPlan) -> bool:
    """Return whether a client of an earlier release made the plan. Plans before 0.6 are read with level 0."""
    return plan.level < LEVEL
