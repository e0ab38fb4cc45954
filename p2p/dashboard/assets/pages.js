// The pages of jobs, files and history, and the live parts of a job's page.

const MOST_LOG_LINES = 500;

const jobLink = (id, text) => h("a", { href: `#/jobs/${encodeURIComponent(id)}` }, text);
/** A link has the title of the page that it opens. */
const nameLink = ({ job_id: id, title, name }) => [jobLink(id, h("strong", title || "unnamed")), h("span.muted", name.slice(title.length))];
const withStateWords = (jobs) => jobs.map((job) => ({ ...job, word: stateWord(job.shown_state) }));
const JOB_COLUMNS = [
  column("Name", "name", (_name, job) => nameLink(job), "text"),
  column("State", "word", badge),
  column("Summary", "text", (text, { has_gaps }) => h("span", { class: has_gaps && "toned warn" }, clipped(named(text), 300)), "prose"),
  column("Job", "job_id", (id) => jobLink(id, code(id.slice(0, ID_CHARS)))),
];

function listPage(title, hint, content, tiles) {
  return [h("div.head", h("h1", title), h("p.muted", hint)), tiles, h("div.card", content)];
}

function jobsTable(jobs, name = "jobs") {
  if (!jobs.length) return empty("No jobs. Start one with ", code("ringreduce submit JOB INPUT"), ".");
  const progress = (done, { total, word }) =>
    total < 0 ? NONE : meter(done / total, `${count(done)} / ${count(total)}`, TONES.get(word) ?? "");
  const timeLeft = numeric("Time left in it", "left_s", (seconds) => (seconds == null ? NONE : roughly(seconds)));
  return table(name, [
    ...JOB_COLUMNS,
    column("Tasks of the stage", "done", progress),
    ...(jobs.some(({ left_s }) => left_s != null) ? [timeLeft] : []),
    column("Leader", "leader", code),
    numeric("Started", "started_at_s", dateTime),
    numeric("Duration", "wall_s", duration),
  ], withStateWords(jobs), { key: "job_id" });
}

function jobsPage({ jobs }) {
  return listPage("Jobs", "Running jobs, kept results, and failures that nobody has seen. A session is one row.", jobsTable(jobs));
}

function historyPage({ history }) {
  const columns = [
    ...JOB_COLUMNS,
    column("Engine", "engine"),
    numeric("Started", "started_at_s", dateTime),
    numeric("Duration", "wall_s", duration),
    numeric("Input", "input_bytes", bytes),
    numeric("Shuffle", "shuffle_bytes", bytes),
    numeric("Failed attempts", "failed_attempts"),
    numeric("Takeovers", "leader_changes"),
  ];
  const rows = withStateWords(history).map((job) => ({ ...job, engine: engineName(job.engine) }));
  return listPage(
    "History",
    "Finished jobs of the ring, and your embedded runs on this machine, running ones included.",
    rows.length ? table("history", columns, rows, { key: "job_id" }) : empty("No job has finished yet."),
  );
}

function filesPage({ files }) {
  const health = ({ copies, replicas }) => (copies >= replicas ? "healthy" : copies ? "too few copies" : "unavailable");
  const rows = files.rows.map((row) => ({ ...row, health: health(row) }));
  const columns = [
    column("Name", "name", code, "text"),
    column("State", "health", badge),
    numeric("Copies", "copies", (copies, { replicas }) => `${copies} / ${replicas}`),
    numeric("Size", "size_bytes", bytes),
    numeric("Blocks", "blocks"),
    numeric("Stored", "made_at_s", dateTime),
    numeric("Expires", "expires_at_s", dateTime),
  ];
  const cut = rows.length < files.count && ` Only ${count(rows.length)} files are listed; 'ringreduce ls' lists all.`;
  return listPage(
    "Files",
    ["Copies are those of the block that has the fewest.", cut],
    rows.length ? table("files", columns, rows) : empty("No files. Store one with ", code("ringreduce put FILE NAME"), "."),
    figures("tiles", [["Files", count(files.count)], ["Size", bytes(files.size_bytes)], ["Lacking copies", count(files.under_replicated)]]),
  );
}

function logsCard(lines, error) {
  if (!lines?.length) return card("Logs", null, empty(lines ? "No printed output is kept for this job." : error ?? "Loading…"));
  const state = viewState("logs", { filter: "" });
  const source = ({ peer, step, task, attempt }) => `${shortPeer(peer)} ${task ? `${step} ${task}.${attempt} ` : ""}`;
  const found = matching(lines, state.filter, (line) => source(line) + line.text);
  const shown = found.slice(-MOST_LOG_LINES);
  return card(
    "Logs",
    "What the job's functions printed.",
    h("div.tools", searchBox(state, "Filter by task, peer or text"),
      h("span.end.muted", shown.length < found.length && `Last ${shown.length} of `, counted(found.length, "line"))),
    h("div.scroll.log", { tabindex: 0, role: "group", "aria-label": "Log lines" },
      h("pre", shown.map((line) => [h("span", source(line)), ` ${line.text}\n`]))),
  );
}

function liveJobPage({ trace, status, logs }, errors) {
  // The trace of a large job is refreshed less often than its status, which may name a successor first.
  const isAhead = status?.leader && status.leader.ballot > (trace.leaders.at(-1)?.ballot ?? 0);
  const job = isAhead ? { ...trace, leaders: [...trace.leaders, { ...status.leader, job: 1 }] } : trace;
  const action = h("a.button.end", { href: `/report/${encodeURIComponent(job.summary.job_id)}`, download: "" }, "Download report");
  const jobs = job.inner_jobs.length > 0 && card("Its jobs", "The script's work runs in these.", jobsTable(job.inner_jobs));
  const hasLogs = job.summary.engine === "swarm" && (logs?.length > 0 || !job.output);
  return jobPage(job, { status, action, jobs, logs: hasLogs && logsCard(logs, errors.logs) });
}
