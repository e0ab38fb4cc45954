// Number formats, and the parts that all pages share.

const NONE = "–";
const ID_CHARS = 12;
const wholeNumbers = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });

const count = (value) => wholeNumbers.format(value);
const counted = (value, noun) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;
const percent = (share) => `${(100 * share).toFixed(share < 0.1 ? 1 : 0)}%`;
const sum = (values) => values.reduce((total, value) => total + value, 0);
const largest = (values) => values.reduce((most, value) => Math.max(most, value), 0);
const clamp = (value, least, most) => Math.min(most, Math.max(least, value));
const clipped = (text, most) => (text.length > most ? `${text.slice(0, most - 1)}…` : text);

/** The hosts of peers, by id. */
const peerNames = new Map();
const named = (text) => text.replace(/\b[0-9a-f]{16}\b/g, (id) => peerNames.get(id) ?? id);

/** Random ids differ at their beginning; chosen names and addresses mostly at their end. */
function shortPeer(id) {
  const peer = peerNames.get(id) ?? id;
  if (/^[0-9a-f]{9,}$/.test(peer)) return peer.slice(0, 8);
  return peer.length > 10 ? `${peer.slice(0, 4)}…${peer.slice(-5)}` : peer;
}

function bytes(size) {
  const power = clamp(Math.floor(Math.log2(size) / 10), 0, 5);
  const value = size / 1024 ** power;
  return `${value.toFixed(power && value < 100 ? 1 : 0)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB"][power]}`;
}

function duration(seconds) {
  if (seconds == null) return NONE;
  if (seconds > 0 && seconds < 0.001) return `${(1000 * seconds).toFixed(2)} ms`;
  if (seconds < 1) return `${Math.round(1000 * seconds)} ms`;
  if (seconds < 60) return `${seconds.toFixed(2)} s`;
  const minutes = Math.floor(seconds / 60);
  if (minutes < 60) return `${minutes} min ${Math.floor(seconds % 60)} s`;
  return `${Math.floor(minutes / 60)} h ${minutes % 60} min`;
}

/** An estimate of a duration, no more exact than it is. */
function roughly(seconds) {
  if (seconds < 57.5) return `≈ ${seconds < 15 ? Math.max(1, Math.round(seconds)) : 5 * Math.round(seconds / 5)} s`;
  return seconds < 5400 ? `≈ ${Math.round(seconds / 60)} min` : `≈ ${(seconds / 3600).toFixed(1)} h`;
}

/** A moment in the viewer's time zone; `cut` selects from "2026-01-31 12:00:00.000". */
function moment(at_s, ...cut) {
  if (!at_s) return NONE;
  const date = new Date(1000 * at_s);
  const local = new Date(date - 60_000 * date.getTimezoneOffset()).toISOString().replace("T", " ");
  return h("time", { datetime: date.toISOString(), title: date.toString() }, local.slice(...cut));
}
const dateTime = (at_s) => moment(at_s, 0, 19);
const clockTime = (at_s) => moment(at_s, 11, 23);

const TONES = new Map(
  Object.entries({
    good: ["alive", "committed", "divided", "healthy", "live"],
    busy: ["running", "copying", "finished"],
    warn: ["suspect", "stalled", "draining", "full", "too few copies", "again", "warning"],
    bad: ["dead", "failed", "failing", "lost", "quorum lost", "script failed", "commands failed", "unavailable", "offline"],
    lead: ["leader"],
  }).flatMap(([tone, words]) => words.map((word) => [word, tone])),
);

const stateWord = (state) => state.toLowerCase().replaceAll("_", " ");
const badge = (state) => h("span.badge", { class: TONES.get(stateWord(state)) }, stateWord(state));

const code = (text) => (text ? h("code", peerNames.get(text) ?? text) : NONE);
const peerCode = (peer) => h("code", { title: peer }, shortPeer(peer));
const peerList = (peers) => peers.map((peer, index) => [index > 0 && ", ", peerCode(peer)]);
const empty = (...text) => h("p.empty", text);
const button = (label, onclick, props) => h("button", { type: "button", onclick, ...props }, label);
const swatch = (tone, label) => h("span.swatch", { class: tone }, label);
const notice = (tone, title, ...text) => h("div.notice", { class: tone }, h("strong", title), h("div", text));
const scroller = (label, ...content) => h("div.scroll", { tabindex: 0, role: "group", "aria-label": label }, content);

function meter(share, label, tone = "busy") {
  const fill = h("i", { style: `width: ${100 * clamp(share || 0, 0, 1)}%` });
  return h("span.meter", { class: tone }, h("span.track", fill), h("span", label));
}

function card(title, hint, ...content) {
  const id = title.toLowerCase().replaceAll(" ", "-");
  const head = h("header", h("h2", title), hint && h("p", hint));
  return h("section.card", { id, key: id, "aria-label": title }, head, content);
}

/** Pairs of a label and a value; `look` is "tiles" or "facts". */
function figures(look, pairs) {
  return h(`dl.${look}`, pairs.filter(Boolean).map(([label, value]) => h("div", h("dt", label), h("dd", value))));
}

function searchBox(state, label) {
  const oninput = (event) => update(state, { filter: event.target.value, page: 0 });
  return h("input", { type: "search", placeholder: label, "aria-label": label, value: state.filter, oninput });
}

/** Keep the rows whose text contains every word of the filter. */
function matching(rows, filter, textOf) {
  const words = filter.toLowerCase().split(/\s+/).filter(Boolean);
  return rows.filter((row) => words.every((word) => textOf(row).toLowerCase().includes(word)));
}

/** A column of table(): `field` is sorted and searched, show(value, row) is displayed. */
const column = (title, field, show = (value) => value, look = null) => ({ title, field, show, look });
const numeric = (title, field, show = count) => column(title, field, show, "number");

/** Traces keep the released word for a ring. */
const engineName = (engine) => (engine === "swarm" ? "ring" : engine);

/** A table that sorts by any column, and gets a filter and pages when it is long. */
function table(name, columns, rows, { sortBy = null, pageSize = 25, key = null } = {}) {
  const state = viewState(name, { sortBy, isDescending: true, filter: "", page: 0 });
  // The name of a state finds the rows with that badge, and not those whose text has the same word.
  const ofStates = TONES.has(state.filter.trim().toLowerCase()) ? columns.filter(({ title }) => title === "State") : [];
  const searched = ofStates.length ? ofStates : columns.filter(({ look }) => look !== "number");
  const found = matching(rows, state.filter, (row) => searched.map(({ field }) => row[field]).join(" "));
  if (state.sortBy) {
    const order = (a, b) => (a > b) - (a < b);
    found.sort((a, b) => (state.isDescending ? -1 : 1) * order(a[state.sortBy] ?? "", b[state.sortBy] ?? ""));
  }
  const lastPage = Math.max(0, Math.ceil(found.length / pageSize) - 1);
  const page = clamp(state.page, 0, lastPage);
  const shown = found.slice(page * pageSize, (page + 1) * pageSize);

  const heading = ({ title, field, look }) => {
    const isSorted = state.sortBy === field;
    const isDescending = isSorted ? !state.isDescending : look === "number";
    return h(
      "th",
      { scope: "col", class: look, "aria-sort": isSorted && (state.isDescending ? "descending" : "ascending") },
      button(title, () => update(state, { sortBy: field, isDescending, page: 0 })),
    );
  };
  const line = (row) =>
    h("tr", { key: row[key] }, columns.map(({ field, show, look }) => h("td", { class: look }, show(row[field], row))));
  const turn = (label, to) =>
    button(label, () => update(state, { page: to }), { "aria-disabled": to < 0 || to > lastPage });
  const range = `${count(page * pageSize + 1)}–${count(page * pageSize + shown.length)} of ${count(found.length)}`;
  return [
    (rows.length > Math.min(pageSize, 10) || state.filter) &&
      h(
        "div.tools",
        searchBox(state, `Filter ${name}`),
        h("span.end.muted", shown.length ? range : "No match"),
        lastPage > 0 && [turn("Previous", page - 1), turn("Next", page + 1)],
      ),
    scroller(`Table of ${name}`, h("table", h("thead", h("tr", columns.map(heading))), h("tbody", shown.map(line)))),
  ];
}

/** Switch between light and dark; the system's setting holds until then. */
function toggleTheme() {
  const root = document.documentElement;
  root.dataset.theme = getComputedStyle(root).colorScheme === "dark" ? "light" : "dark";
  withStorage((storage) => storage.setItem("theme", root.dataset.theme));
}

/** A viewer of reports may forbid storage. */
function withStorage(use) {
  try {
    use(localStorage);
  } catch {
    // The choice then lasts until the page is reloaded.
  }
}

withStorage((storage) => (document.documentElement.dataset.theme = storage.getItem("theme") ?? ""));

function topBar(...content) {
  const logo = h("img", { src: document.querySelector("link[rel=icon]").href, alt: "", width: 22, height: 22 });
  const label = "Switch between light and dark";
  const theme = button(h("span.half"), toggleTheme, { class: "theme", title: label, "aria-label": label });
  return h("header.top", h("div", h("span.brand", logo, "ringreduce"), content, theme));
}
