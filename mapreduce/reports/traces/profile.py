"""From the sampled stacks of a job's stages to its profile."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping

from mapreduce.reports.traces.stack_times import PARTS, Frame, StackTimes, hot_frame
from mapreduce.reports.traces.trace import HotLine, Profile, SampledStack


def profile_of(stages: Mapping[int, StackTimes]) -> Profile:
    """Return the profile of some stages, given by their indexes."""
    parts = dict.fromkeys((*PARTS, "waiting"), 0.0)
    lines: defaultdict[Frame, list[float]] = defaultdict(lambda: [0.0, 0.0])
    numbers: dict[Frame, int] = {}
    stacks = []
    for stage, sampled in sorted(stages.items()):
        for (part, frames), (busy_s, waiting_s) in sampled.times.items():
            parts[part] += busy_s
            parts["waiting"] += waiting_s
            if (frame := hot_frame(frames)) is not None:
                lines[frame][0] += busy_s + waiting_s
                lines[frame][1] += waiting_s
            stack = SampledStack(
                stage=stage,
                part=part,
                frames=tuple(numbers.setdefault(frame, len(numbers)) for frame in frames),
                seconds=round(busy_s + waiting_s, 3),
                waiting_s=round(waiting_s, 3),
            )
            stacks.append(stack)
    total_s = sum(parts.values())
    hottest = [
        HotLine(
            file=file,
            line=line,
            function=function,
            share=round(seconds / total_s, 4),
            seconds=round(seconds, 3),
            waiting_s=round(waiting_s, 3),
        )
        for (file, line, function, _), (seconds, waiting_s) in sorted(lines.items(), key=lambda at: -at[1][0])
        if seconds
    ]
    return Profile(
        sampled_s=round(total_s, 3),
        parts_s={part: round(seconds, 3) for part, seconds in parts.items()},
        lines=tuple(hottest),
        frames=tuple(numbers),
        stacks=tuple(stacks),
    )
