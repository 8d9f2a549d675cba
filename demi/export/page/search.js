
// The search. It reads the texts that the row and the details of an event show, and no others.

let wanted = ""; // the query, as `comparable` gives it
let searched = null; // for each event its texts, made for the first search

/** The page writes a field as `term: 2` or `term=2`, and a string with or without quotes. All are alike here. */
const comparable = text => text.toLowerCase().replaceAll('"', "").replace(/[^\S\n]+/g, " ").replace(/ ?[:=] ?/g, "=").trim();
const isWanted = text => wanted !== "" && comparable(safe(text)).includes(wanted);

/** A value in one line, as in `{term: 2, name: "n1"}`. */
function inLine(value) {
  if (Array.isArray(value)) return `[${value.map(inLine).join(", ")}]`;
  if (value === null || typeof value !== "object") return typeof value === "string" ? `"${value}"` : String(value);
  return `{${Object.entries(value).map(fieldInLine).join(", ")}}`;
}

const fieldInLine = ([name, value]) => `${name}: ${inLine(value)}`;

/** For each node, the event at which the fields that it has from the start are found. */
const firstEvents = nodes.map((_, node) => Math.max(0, data.columns.node.indexOf(node)));

/** The fields of a node that are found at an event. A value stays in the state, but only the event that sets it matches. */
function fieldsSetAt(node, at) {
  return Object.entries({...(firstEvents[node] === at ? data.start[node] : {}), ...steps[at].state?.[node]});
}

const textOfPieces = pieces => pieces.map(([text]) => text).join("");
const firstFrame = frames => Math.max(0, frames.findIndex(frame => frame[2]));
const describeFrame = ([excerpt, caption]) => `${data.excerpts[excerpt].place} · ${caption}`;

/** The rows of the description, each with the first event that it names. */
const toldRows = [...document.querySelectorAll("header :is(li, dd):has(a[href^='#step='])")].map(
  row => ({row, at: Number(row.querySelector("a").hash.slice("#step=".length)) - 1}));

function textsOf(at) {
  const step = steps[at], more = step.more || {}, frames = data.frames?.[at] ?? [];
  const changedNodes = step.wide || firstEvents.includes(at) ? [...nodes.keys()] : [step.node];
  const code = frames.length ? data.excerpts[frames[firstFrame(frames)][0]].rows : [];
  return [
    step.id, step.words, step.label, step.said, data.notes[at], data.repeated[at], more.trouble,
    ...(data.messages?.lines[at] ?? []).map(line => line.text), ...more.changes ?? [], ...more.log ?? [], ...step.changed,
    more.payload === undefined ? "" : inLine(more.payload), ...Object.entries(more.undelivered ?? {}).map(fieldInLine),
    ...changedNodes.flatMap(node => fieldsSetAt(node, at)).map(fieldInLine),
    ...frames.map(describeFrame), ...code.map(([, pieces]) => textOfPieces(pieces)),
    ...toldRows.filter(told => told.at === at).map(({row}) => row.textContent),
  ];
}

function search(text) {
  wanted = comparable(text);
  if (wanted) searched ??= all.map(at => comparable(safe(textsOf(at).join("\n"))));
  hits = wanted ? all.filter(at => searched[at].includes(wanted)) : [];
  matches = new Uint8Array(count);
  for (const at of hits) matches[at] = 1;
  for (const {row} of toldRows) row.classList.toggle("found", isWanted(row.textContent));
  find("hits").textContent = wanted ? `${hits.length} of ${count} events match` : "";
  refresh();
  tell();
}
