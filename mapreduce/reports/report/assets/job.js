// The page of one job. What needs attention comes first: a failure, skew, takeovers.

const MOST_NOTICES = 3; // of each kind; the cards below have the rest
const MOST_LEADERS = 5; // the task stream has all

/** Add to the data of mapreduce/reports/report/model.py what drawing needs again and again. */
function prepareJob(data) {
  for (const [id, name] of data.peer_names) peerNames.set(id, name);
  const since = (at_s) => Math.max(0, at_s - data.summary.started_at_s);
  const attempts = data.attempts.map((values) => {
    const attempt = Object.fromEntries(data.attempt_fields.map((field, index) => [field, values[index]]));
    const { stage, index, state, kind } = attempt;
    const isSkewed = data.stages[stage]?.after.some((before) => data.stages[before].skew?.partition === index);
    attempt.id = `${stage} ${index} ${attempt.attempt}${attempt.rows ? ` ${attempt.attempt_id}` : ""}`;
    attempt.tone = BAR_TONES.includes(state) ? state : isSkewed ? "skewed" : kind;
    attempt.phase = attempt.is_copying ? "copying" : state;
    attempt.claim = attempt.home && (attempt.home === attempt.peer ? "home" : "another");
    attempt.from = attempt.started_at_s == null ? null : since(attempt.started_at_s);
    attempt.to = attempt.from + attempt.duration_s;
    return attempt;
  });
  const started = attempts.filter(({ from }) => from != null).sort((a, b) => a.from - b.from);
  // A session's jobs follow each other, each with leaders of its own. Only a change within a job is a takeover.
  const terms = [...data.earlier_leaders, ...data.leaders];
  const marked = [...terms, ...data.events.filter(({ kind }) => PEER_EVENTS.has(kind))];
  const lanes = packLanes(started, marked.map(({ peer }) => peer).filter(Boolean));
  const length = Math.max(STREAM.leastSpanS, data.summary.wall_s, largest(started.map(({ to }) => to)));
  const peers = data.stages.flatMap((stage) => stage.peers.map((peer) => ({ ...peer, step: stage.step })));
  return { ...data, leaders: terms, peers, isPool: peers.length > 0, attempts, started, lanes, length, since };
}

function skewNotice({ step, skew: { key, partition, text } }) {
  if (!key) return notice("warn", "Skewed partition", `In step ${step}, ${text}.`);
  return notice(
    "warn",
    "Skewed key",
    h("code.key", key.key),
    ` has ${percent(key.share)} of all pairs in step ${step}. They all go to partition ${partition}.`,
    h("p.muted", "If that reduce task is slow, add a combiner or split the key. More partitions do not help."),
  );
}

function slowPeerNotice({ peer, times_slower: times, cause }) {
  return notice("warn", "Slow peer", `Calls take ${times} times as long on `, code(shortPeer(peer)), `; ${cause}.`);
}

function takeoverNotices({ leaders, summary, since }) {
  const takeovers = leaders.slice(1).map((leader, index) => [leaders[index], leader]).filter(([a, b]) => a.job === b.job);
  return takeovers.map(([former, { peer, began_at_s }], index) => notice(
    "lead",
    "Takeover",
    [code(peer), " took over from ", code(former.peer), " at ", clockTime(began_at_s)],
    `, ${duration(since(began_at_s))} into the job.`,
    index === takeovers.length - 1 && ` Maps run again: ${count(summary.maps_run_again)}.`,
  ));
}

/** The words of mapreduce/reports/traces/run_summary.py, which the commands show too. */
function summaryNotices({ summary, traceback: stored }, status) {
  const { shown_state: state, error, counts, has_gaps: hasGaps, script_error: isOfScript } = summary;
  const traceback = (!isOfScript && status?.traceback) || stored;
  const title = stateWord(state).replace(/^./, (first) => first.toUpperCase());
  const waitingFor = status?.waiting_for ?? summary.waiting_for;
  return [
    error && notice(state === "REPLACED" ? "" : "bad", title, h("span.lines", named(error)), traceback && h("pre", traceback)),
    counts.length > 0 && notice(hasGaps ? "warn" : "", summary.state === "RUNNING" ? "So far" : "Summary",
      h("span.lines", counts.join("\n"))),
    !error && waitingFor && notice("warn", "Waiting", named(waitingFor)),
  ];
}

function findings(job, status) {
  return h(
    "div.findings",
    { id: "findings" },
    summaryNotices(job, status),
    job.warnings.slice(0, MOST_NOTICES).map((text) => notice("warn", "Warning", text)),
    status?.warnings?.length > 0 && notice("warn", "Missing", h("span.lines", status.warnings.join("\n"))),
    status?.risk && notice("warn", "At risk", `Another loss could stop this job: ${status.risk}.`),
    job.stages.filter(({ skew }) => skew).slice(0, MOST_NOTICES).map(skewNotice),
    job.peers.filter(({ cause }) => cause).slice(0, MOST_NOTICES).map(slowPeerNotice),
    takeoverNotices(job).slice(-MOST_NOTICES),
    !job.is_complete && notice("", "Incomplete", "Some attempts are missing: there were too many, or their peers are gone."),
  );
}

function jobHead({ summary, leaders }, action) {
  const leader = leaders.at(-1)?.peer;
  const former = leaders.slice(0, -1).map(({ peer }) => peer);
  return h(
    "div.head",
    h("div.tools", h("h1", summary.title || "Job"), badge(summary.shown_state), action),
    figures("facts", [
      ["Job", code(summary.job_id)],
      summary.name !== summary.title && ["Name", summary.name],
      ["Started", dateTime(summary.started_at_s)],
      ["Engine", engineName(summary.engine)],
      leader && ["Leader", h("code", { id: "leader" }, peerNames.get(leader) ?? leader)],
      former.length && ["Led before", h("span", { id: "led-before" }, former.length > MOST_LEADERS && "…, ",
        peerList(former.slice(-MOST_LEADERS)))],
    ]),
  );
}

function jobTiles({ isPool, summary, stages, leaders, share_done: share, left_s: leftS }) {
  const tasks = sum(stages.map((stage) => Math.max(0, stage.tasks)));
  const done = count(sum(stages.map((stage) => stage.done)));
  const running = stages.findIndex((stage) => stage.tasks < 0 || stage.done < stage.tasks);
  return figures("tiles", [
    ["Duration", duration(summary.wall_s)],
    share != null && [`Job, at stage ${running + 1}/${stages.length}`, meter(share, `${Math.floor(100 * share)}%`)],
    leftS != null && [running < stages.length - 1 ? "Time left in this stage" : "Time left", roughly(leftS)],
    [isPool ? "Calls done" : "Tasks done", stages.every((stage) => stage.tasks >= 0) ? `${done} / ${count(tasks)}` : done],
    !isPool && ["Input", bytes(summary.input_bytes)],
    !isPool && ["Shuffle", bytes(summary.shuffle_bytes)],
    !isPool && share == null && ["Output", bytes(summary.output_bytes)],
    [isPool ? "Failed calls" : "Failed attempts", count(summary.failed_attempts)],
    leaders.length && ["Peers lost", count(summary.peers_lost)],
    !isPool && share == null && leaders.length && ["Maps run again", count(summary.maps_run_again)],
  ]);
}

function inputName(input) {
  return input ? h("code", { title: input }, clipped(input.split("/").at(-1) || input, 32)) : NONE;
}

const cpuShare = (share) => (share == null ? NONE : `${Math.round(100 * share)}%`);

function peersCard({ isPool, peers, stages }) {
  const longest = largest(peers.map(({ call_s }) => call_s)) || 1;
  const time = (seconds, { calls, cause }) =>
    calls ? meter(seconds / longest, duration(seconds), cause ? "warn" : "map") : NONE;
  return isPool && card("Calls by peer", "In the time that is neither CPU nor waiting, a call had no core.", table("calls by peer", [
    column("Peer", "peer", peerCode),
    ...(stages.length > 1 ? [column("Step", "step")] : []),
    numeric("Calls", "calls", count),
    column("Median call", "call_s", time),
    numeric("CPU", "cpu_share", cpuShare),
    numeric("Waiting", "waiting_share", cpuShare),
    column("Mostly at", "line", (line) => (line ? code(line) : NONE), "text"),
  ], peers, { pageSize: 10 }));
}

function runningCard({ isPool, attempts, summary }) {
  if (summary.state !== "RUNNING") return null;
  const running = attempts.filter(({ state }) => state === "running");
  const ifLive = (show) => (value, row) => (row.share_done == null ? NONE : show(value, row));
  const memory = (used, { memory_limit_bytes: limit }) =>
    meter(used / limit, `${bytes(used)} of ${bytes(limit)}`, used > 0.8 * limit ? "warn" : "busy");
  const status = (text, { is_copying }) => (is_copying ? [badge("copying"), " its output is complete"] : text || NONE);
  const columns = [
    column("Task", "task", (task, { tone }) => swatch(tone, task)),
    column("Peer", "peer", peerCode),
    column("Input", "input", inputName),
    numeric("Time", "duration_s", duration),
    column("Done", "share_done", ifLive((share, { kind }) => meter(share, `${Math.floor(100 * share)}%`, kind))),
    numeric(isPool ? "Calls" : "Records", "records_in", ifLive(count)),
    column("Memory", "memory_bytes", ifLive(memory)),
    numeric("CPU", "cpu_share", cpuShare),
    column(isPool ? "Line" : "Status", "status", status, "text"),
  ];
  return card("Running tasks", "Figures appear after a task's first second.", running.length
    ? table("running tasks", columns, running, { pageSize: 10, key: "id" })
    : empty(isPool ? "No long call is running." : "No task is running."));
}

function claimedBy({ claim, home }) {
  if (!claim) return NONE;
  return claim === "home" ? "its home" : ["another; home is ", peerCode(home)];
}

function heldBy({ holders, copied_to: before }) {
  if (holders.length) return peerList(holders);
  return before.length ? h("span.muted", "was ", peerList(before)) : NONE;
}

function placementCard({ attempts, unanswered }) {
  const placed = attempts.filter(({ state }) => ["running", "finished", "committed"].includes(state));
  if (!placed.some(({ home, copied_to }) => home || copied_to.length)) return null;
  const names = (peers) => peers.map((peer) => peerNames.get(peer) ?? peer).join(" ");
  const rows = placed.map((one) => ({ ...one, held: names(one.holders.length ? one.holders : one.copied_to) }));
  const committed = placed.filter(({ state, claim }) => state === "committed" && claim);
  const atHome = committed.filter(({ claim }) => claim === "home").length;
  return card(
    "Claims and copies",
    [`${count(atHome)} of ${counted(committed.length, "committed task")} ran on the home peer. `,
      "Each holder of a shuffled output has some of its partitions, until they are reduced."],
    unanswered.length > 0 && h("p.muted", "No answer from ", peerList(unanswered), ", which may hold more."),
    table("claims and copies", [
      column("Task", "task", (task, { tone }) => swatch(tone, task)),
      column("Step", "step"),
      column("State", "phase", badge),
      column("Leader", "leader", peerCode),
      column("Peer", "peer", peerCode),
      column("Claimed by", "claim", (_, row) => claimedBy(row)),
      column("Output held by", "held", (_, row) => heldBy(row), "prose"),
    ], rows, { pageSize: 10, key: "id" }),
  );
}

function attemptsCard({ attempts }) {
  const failures = attempts.some(({ failure }) => failure) ? [column("Failure", "failure", undefined, "prose")] : [];
  const rowRange = (rows) => (rows ? `${count(rows[0] + 1)} to ${count(rows[1])}` : NONE);
  const ranges = attempts.some(({ rows }) => rows) ? [column("Rows", "rows", rowRange)] : [];
  const ifMeasured = (show) => (value, { state }) => (value || state === "committed" ? show(value) : NONE);
  return attempts.length > 0 && card("Attempts", null, table("attempts", [
    column("Task", "task", (task, { tone }) => swatch(tone, task)),
    column("Step", "step"),
    numeric("Attempt", "attempt"),
    column("State", "phase", badge),
    column("Peer", "peer", peerCode),
    column("Input", "input", inputName),
    ...ranges,
    ...Object.entries(MEASURES).map(([field, [title, show]]) => numeric(title, field, ifMeasured(show))),
    numeric("CPU", "cpu_share", cpuShare),
    ...failures,
  ], attempts, { sortBy: "duration_s", pageSize: 10, key: "id" }));
}

function eventsCard({ events, since }) {
  return events.length > 0 && card("Events", null, table("events", [
    column("Time", "at_s", (at_s) => [clockTime(at_s), h("span.muted", ` +${duration(since(at_s))}`)]),
    column("Event", "kind", badge),
    column("Peer", "peer", code),
    column("Details", "text", named, "prose"),
  ], events, { pageSize: 15 }));
}

function countersCard({ counters }) {
  const rows = counters.map(([name, text]) => ({ name, text, value: Number(text.replaceAll(",", "")) }));
  const columns = [column("Name", "name", undefined, "text"), numeric("Value", "value", (_, { text }) => text)];
  return rows.length > 0 && card("Counters", null, table("counters", columns, rows));
}

function outputCard({ output }) {
  return output && card("Last output", null, h("div.scroll.log", { tabindex: 0, role: "group", "aria-label": "Output" }, h("pre", output)));
}

/** The dashboard adds a live `status`, an `action` beside the title, a script's `jobs`, and `logs`. */
function jobPage(job, { status, action, jobs, logs } = {}) {
  return [
    jobHead(job, action),
    findings(job, status),
    jobTiles(job),
    jobs,
    outputCard(job),
    peersCard(job),
    runningCard(job),
    taskStream(job),
    stagesCard(job),
    placementCard(job),
    profileCards(job),
    shuffleCards(job),
    graphCard(job),
    attemptsCard(job),
    logs,
    eventsCard(job),
    h("div.pair", countersCard(job), card("Versions", null, figures("facts", Object.entries(job.versions)))),
  ];
}
