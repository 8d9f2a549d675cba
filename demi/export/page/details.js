
// The details of the selected event: its message, the state of each node after it, its source and its causes.

const LED_MAX = 500; // causes that are listed
const LINE_MAX = 48; // characters of a value that is not split into its parts
const opened = new Map(); // for each fold that the reader has opened or closed, whether it is open

const isDuring = (spans, node, at) => spans.some(([one, from, to]) => one === node && from <= at && at < to);

/** The state of a node after an event: its fields, and the values before that event where they changed. */
function stateAt(node, at) {
  if (isDuring(data.down, node, at)) return [new Map(), new Map()];
  // The event with which a node comes back lists all its fields.
  const back = Math.max(-1, ...data.down.filter(([one, , to]) => one === node && to <= at).map(span => span[2]));
  const state = new Map(back < 0 ? Object.entries(data.start[node] || {}) : []), before = new Map();
  for (let one = Math.max(0, back); one <= at; one++) {
    if (steps[one].node !== node && !steps[one].wide) continue;
    for (const [field, value] of Object.entries(steps[one].state?.[node] || {})) {
      if (one === at && one !== back) before.set(field, state.get(field));
      state.set(field, value);
    }
  }
  return [state, before];
}

/** Marks an element if the search finds the text that it shows. */
function markIfFound(element, text = element.textContent) {
  if (isWanted(text)) element.classList.add("found");
  return element;
}

/** A value as text, or as parts that open where it has parts. */
function tree(parent, value, isOpen) {
  const parts = value !== null && typeof value === "object" ? Object.entries(value) : [];
  const text = inLine(value);
  if (!parts.length || text.length < LINE_MAX) return markIfFound(put(parent, "span", typeof value === "string" && value ? value : text));
  const whole = put(parent, "details");
  whole.open = isOpen || isWanted(text);
  put(whole, "summary", `${parts.length} ${Array.isArray(value) ? "item" : "field"}${parts.length === 1 ? "" : "s"}`);
  for (const [name, part] of parts) {
    const line = put(whole, "div");
    put(line, "span", `${name}: `);
    tree(line, part, false);
    if (!line.querySelector(".found")) markIfFound(line, fieldInLine([name, part]));
  }
  return whole;
}

function lines(parent, texts, id) {
  const block = put(parent, "pre");
  block.id = id;
  for (const text of texts) markIfFound(put(block, "div", text));
}

function part(head, texts, id) {
  if (!texts.length) return;
  put(panel, "h2", head);
  lines(panel, texts, id);
}

/** A part that is filled when it is open. It stays as the reader has left it, unless it has a match. */
function folded(key, head, fill, {isOpen = false, hasMatch = false} = {}) {
  const whole = put(panel, "details", "", "part"), summary = put(whole, "summary", head);
  whole.dataset.key = key;
  whole.open = hasMatch || (opened.get(key) ?? isOpen);
  if (whole.open) fill(whole);
  summary.onclick = () => {
    opened.set(key, !whole.open);
    if (whole.children.length === 1) fill(whole);
  };
}

function link(parent, text, at) {
  if (!(at >= 0)) return;
  const button = put(parent, "button", text);
  button.type = "button";
  button.onclick = () => jump(at);
}

/** Text in pieces, each with its style. */
function styled(parent, pieces) {
  for (const [text, style] of pieces) put(parent, "span", text, style && `is-${style}`);
}

/** The code around one frame of the selected event, and a list of all its frames to choose from. */
function source() {
  const frames = data.frames?.[chosen];
  if (!frames) return;
  put(panel, "h2", "Source");
  const list = put(panel, "select", "", "stack"), status = put(panel, "p", "", "status"), code = put(panel, "div", "", "code");
  list.setAttribute("aria-label", "Frames of the stacks");
  code.id = "source";
  for (const frame of frames) put(list, "option", describeFrame(frame));
  list.onchange = () => {
    const excerpt = data.excerpts[frames[list.selectedIndex][0]];
    list.className = "stack";
    markIfFound(list, list.selectedOptions[0].text);
    status.textContent = [data.caveats[chosen], excerpt.status].filter(Boolean).join(" ");
    code.replaceChildren();
    code.hidden = !excerpt.rows.length;
    for (const [number, pieces] of excerpt.rows) {
      const line = put(code, "div", "", number === excerpt.line ? "here" : "");
      put(line, "span", `${number === excerpt.line ? "▶" : " "}${String(number).padStart(4)} `, "is-dim");
      styled(markIfFound(line, textOfPieces(pieces)), pieces);
      const hanging = 8 + Math.max(0, line.textContent.slice(6).search(/\S/)); // a long line continues below its code
      Object.assign(line.style, {paddingLeft: `${hanging}ch`, textIndent: `-${hanging}ch`});
    }
  };
  const usual = firstFrame(frames), found = [usual, ...frames.keys()].find(index => isWanted(describeFrame(frames[index])));
  list.selectedIndex = found ?? usual;
  list.onchange();
}

/** The network after the selected event, with the flow tables of its switch and of those that the violation is about. */
function network() {
  if (!data.networks?.[chosen]) return;
  const [drawing, tables] = data.networks[chosen];
  put(panel, "h2", "Network after it");
  const picture = put(panel, "div", "", "code");
  picture.id = "network";
  for (const pieces of data.drawings[drawing]) styled(put(picture, "div"), pieces);
  for (const [name, entries] of tables) {
    const remark = isDuring(data.down, nodes.indexOf(name), chosen) ? ": it is down" : entries.length ? "" : ": empty";
    put(panel, "h2", `Flow table of ${name}${remark}`);
    const table = put(panel, "table", "", "flows");
    for (const [match, actions, step] of entries) {
      const row = put(table, "tr", "", step === chosen + 1 ? "changed" : "");
      put(row, "td", match);
      put(row, "td", actions);
      if (step) link(put(row, "td"), `set in ${unit} ${step}`, step - 1); else put(row, "td", "from the start");
    }
  }
}

/** The state of a node after the selected event, with the values that this has replaced. */
function stateOf(node, isOpen) {
  const isDown = isDuring(data.down, node, chosen);
  const condition = isDown ? ": down" : isDuring(data.paused, node, chosen) ? ": paused" : "";
  const hasMatch = wanted !== "" && fieldsSetAt(node, chosen).some(field => isWanted(fieldInLine(field)));
  const key = node === steps[chosen].node ? "own state" : `state ${node}`;
  folded(key, `State of ${nodes[node]} after it${condition}`, parent => {
    const [state, before] = stateAt(node, chosen);
    if (!state.size) return put(parent, "p", isDown ? "A node that is down has no state." : "It shows no field.", "facts");
    const table = put(parent, "table");
    for (const [field, value] of state) {
      const row = put(table, "tr", "", before.has(field) ? "changed" : ""), old = before.get(field);
      put(row, "td", field);
      const cell = put(row, "td");
      if (old !== undefined) { put(cell, "span", typeof old === "string" && old ? old : inLine(old), "before"); cell.append(" "); }
      tree(cell, value, false);
      if (!row.querySelector(".found")) markIfFound(row, fieldInLine([field, value]));
    }
  }, {isOpen, hasMatch});
}

const sentences = toldRows.filter(({row}) => row.closest(".story"));

/** Marks the sentences of the story that are about the selected event, and leads back to them or to the one before it. */
function story() {
  for (const {row} of sentences) row.removeAttribute("aria-current");
  const own = sentences.filter(({at}) => at === chosen);
  for (const {row} of own) row.setAttribute("aria-current", "step");
  const timed = sentences.filter(({row}) => row.querySelector("time"));
  const ownTimed = timed.filter(({at}) => at === chosen), earlier = timed.filter(({at}) => at < chosen).slice(-1);
  for (const {at, row} of ownTimed.length ? ownTimed : earlier) {
    const text = row.querySelector("span").firstChild.textContent;
    const button = put(panel, "button", `${at === chosen ? "In the story" : "After"}: ${text}`, "sentence");
    button.type = "button";
    button.onclick = () => { if (at === chosen) row.scrollIntoView({block: "nearest"}); else jump(at); };
  }
}

/** The system where it broke, as its target drew it, and the requests between its services. */
function system() {
  if (data.drawing.length) put(panel, "pre", data.drawing.join("\n"), "drawing").id = "drawing";
  if (!data.calls.length) return;
  put(panel, "h2", "Requests, each below the one that caused it");
  const list = put(panel, "ul", "", "calls");
  for (const call of data.calls) {
    const item = put(list, "li", "", /^[4-9V]|no answer/.test(call.status) ? "failed" : "");
    item.style.marginLeft = `${Math.min(call.depth, 12) * 14}px`;
    if (call.asked >= 0) link(item, call.text, call.asked); else put(item, "span", `${call.text} `); // it never arrived
    if (call.answered >= 0) link(item, call.status, call.answered); else put(item, "span", call.status);
  }
}

/** The whole text of the row, which the diagram may cut, and the content of the event. */
function message(step, more) {
  const exchange = (data.messages?.lines[chosen] ?? []).map(line => line.text);
  const note = data.notes[chosen] || data.repeated[chosen];
  if (exchange.length || note) lines(panel, exchange.length ? exchange : [note], "exchange");
  if (more.trouble) lines(panel, [more.trouble], "trouble");
  if (more.payload === undefined) return;
  put(panel, "h2", step.from >= 0 ? "Message" : "Arguments");
  tree(put(panel, "div", "", "payload"), more.payload, true);
}

function related(step, more) {
  const links = put(panel, "p");
  link(links, step.from >= 0 ? "where it was sent" : "its cause", step.sent);
  if (more.repeats && !isTwoRuns) link(links, `the same message as in ${unit} ${more.repeats}`, more.repeats - 1);
  link(links, "previous on the node", onNode(-1));
  link(links, "next on the node", onNode(1));
}

function causes() {
  const led = all.filter(at => past[at] && sideOf(at) === sideOf(chosen)), left = led.length - LED_MAX;
  if (data.isThreads || !led.length) return;
  folded("past", `What led to it: ${led.length} ${led.length === 1 ? "event" : "events"}`, parent => {
    const texts = led.slice(-LED_MAX).map(at => `${numberOf(at)}. ${steps[at].id}`);
    put(parent, "pre", [...left > 0 ? [`… ${left} earlier`] : [], ...texts].join("\n")).id = "past";
  });
}

function tell() {
  panel.replaceChildren();
  if (missing !== null) return tellMissing();
  if (chosen < 0) { put(panel, "h2", "No event is selected").id = "what"; story(); system(); return; }
  const step = steps[chosen], more = step.more || {}, bad = violations.indexOf(chosen);
  const run = isTwoRuns ? ["first run, ", "second run, "][sideOf(chosen)] : "";
  markIfFound(put(panel, "h2", `${run}${numberOf(chosen)}. ${step.words}`)).id = "what";
  markIfFound(put(panel, "p", step.time ? `${step.id}, at ${step.time} virtual seconds` : step.id, "facts"));
  message(step, more);
  if (!data.isThreads) stateOf(step.node, true);
  if (bad >= 0) put(panel, "p", run + data.verdicts[bad], "verdict");
  story();
  related(step, more);
  part("What changed", more.changes || [], "changes");
  part("Where threads stand", more.locations || [], "locations");
  part("In the other run", step.differs ? [data.marks[step.differs], ...step.changed] : [], "other");
  part("Log", more.log || [], "log");
  source();
  if (bad >= 0) system();
  network();
  for (const [id, content] of Object.entries(more.undelivered ?? {})) {
    markIfFound(put(panel, "h2", `Never arrives: ${id}`));
    tree(put(panel, "div", "", "payload"), content, true);
  }
  const others = [...nodes.keys()].filter(node => node !== step.node && (node < split ? 0 : 1) === sideOf(chosen));
  for (const node of data.isThreads ? [] : others) stateOf(node, data.named.includes(node));
  if (more.why) folded("why", "Why it is needed", parent => { put(parent, "pre", more.why).id = "why"; });
  causes();
}

function tellMissing() {
  put(panel, "h2", `There is no event ${missing}`).id = "what";
  put(panel, "p", `The address names it, but this page has ${count} ${count === 1 ? "event" : "events"}.`);
  link(panel, "Go to the event at which this page opens", count ? Math.max(0, opening) : -1);
}
