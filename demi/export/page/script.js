"use strict";
// Draws the events that are in view, one per row: an arrow from the sender to the receiver, or a mark on
// the line of its node.  Everything shown is text from the data element, put in as text and never as markup.
// Of two runs, the nodes of the second stand beside those of the first, and an event of both has one row.

// A long run opens at once since the words of a step, a line each, are read when it is shown.

const texts = document.getElementById("data").textContent.split("\n"), data = JSON.parse(texts[0]);

class Step {
  constructor(at) {
    this.at = at;
    this.read = null;
    for (const name in data.columns) this[name] = data.columns[name][at];
  }
  get told() { return this.read ??= JSON.parse(texts[this.at + 1]); }
}
for (const name of ["id", "label", "words", "said", "lost", "state", "more", "changed", "number", "time"])
  Object.defineProperty(Step.prototype, name, {get() { return this.told[name] ?? ""; }});

const {nodes} = data, count = data.steps, steps = Array.from({length: count}, (_, at) => new Step(at));
const isTwoRuns = !!data.runs, HEADS = isTwoRuns ? 48 : 30; // the names of two runs stand above their nodes
const ROW = 28, GUTTER = 56, LANE_MIN = 58, LANE_MAX = 210, SAID_MIN = 280, FIRST = 28, LAST = 40, LETTER = 7.3;
const LED_MAX = 500; // causes that are listed
const PRINT_MAX = 2000; // events on paper; of a longer run, those in view
const PICTURE_MAX = 250; // events of a saved picture: browsers make none that is much higher
const TIMES_LEAST_HEIGHT = 780; // in a lower window, the chart over time begins folded
const SAID_LEAST = isTwoRuns ? 420 : 180; // with less room for what rows say, the diagram scrolls sideways
const LANE_READABLE = 130, MEASURED = 500; // wider lanes yield to what the first rows say
const SPARE = 16; // rows drawn above and below what is in view, so that most scrolling draws nothing
const NODES_ALL = 8; // of more nodes, those without any part in the run begin hidden
const KINDS = ["deliver", "timer", "input", "fault"];
const find = id => document.getElementById(id);
const chart = find("chart"), space = find("space"), heads = find("heads"), map = find("map"), panel = find("panel");
const svg = find("rows");

const all = steps.map((_, at) => at), none = new Uint8Array(count);
const everything = all.filter(at => !steps[at].second); // a row each
const {split = nodes.length, violations} = data; // the first node of the second run
const essential = new Set(data.essential); // without events that repeat others, or come in the ordinary order
let essentialOnly = false;
const unfolded = new Set(); // hidden events that the reader has asked for
let folds = new Map(); // for the first of some hidden events, their number; it has a row that stands for them
const deciding = data.deciding ?? -1;
let withMessages = false; // whether the chosen messages between servers stand among the essential events
const linesOf = at => withMessages && data.messages.lines[at] || null;
const saidOf = at => linesOf(at)?.[0].text || essentialOnly && data.repeated?.[at] || steps[at].said;
const isLabelled = at => !(withMessages || essentialOnly && data.isStory) || !(linesOf(at) || data.repeated[at]); // else its words name it
const sideOf = at => steps[at].node < split ? 0 : 1;
const rowOf = at => steps[at + 1]?.second ? [at, at + 1] : [at]; // the steps in the row that begins with this one
const twinOf = at => steps[at]?.second ? at - 1 : steps[at + 1]?.second ? at + 1 : -1;
/** For each violation the last change of each node that it names: what must not be true together. */
const telling = new Set(violations.flatMap(end => data.guilty.map(node => {
  let last = end;
  while (last >= 0 && !(steps[last].node === node && steps[last].state)) last--;
  return last;
})));
const numberOf = at => steps[at].number || at + 1; // in its own run
let chosen = -1, past = none, hits = [], matches = none, scale = 1, hiddenNodes = new Set();
if (nodes.length > NODES_ALL) {
  const taking = new Set([...data.guilty, ...data.cuts.flatMap(cut => cut.slice(0, 2)), ...data.down.map(down => down[0])]);
  for (const step of steps) taking.add(step.node).add(step.from);
  hiddenNodes = new Set(nodes.map((_, node) => node).filter(node => !taking.has(node)));
}
let shown = everything, lanes = new Map(), lane = 0, width = 0, ends = [0, 0]; // ends: of the lanes of each run

// ---- text: what cannot be seen, or turns the direction of a line, is written as an escape, as in demi/quoting.py

const hidden = "[\\u0000-\\u0009\\u000b-\\u001f\\u007f-\\u009f\\u00ad\\u200b\\u200e\\u200f\\u2028-\\u202f\\u2060-\\u206f\\ufeff]";
const joiner = "[\\u200c\\u200d]", script = "[\\u0600-\\uffff]"; // which needs joiners, as emoji do
const unseen = new RegExp(`${hidden}|(?<!${script})${joiner}|${joiner}(?!${script})`, "g");
const safe = text => String(text).replace(unseen, one => "\\u" + one.charCodeAt(0).toString(16).padStart(4, "0"));
const clip = (text, pixels) => {
  const room = Math.max(1, Math.floor(pixels / LETTER));
  return text.length > room ? text.slice(0, room - 1) + "…" : text;
};

function put(parent, tag, text, kind) {
  const made = document.createElement(tag);
  if (text !== undefined && text !== "") made.textContent = safe(text);
  if (kind) made.className = kind;
  parent.appendChild(made);
  return made;
}

function draw(parent, tag, attributes, text) {
  const made = document.createElementNS(svg.namespaceURI, tag);
  for (const name in attributes) made.setAttribute(name, attributes[name]);
  if (text !== undefined) made.textContent = text;
  parent.appendChild(made);
  return made;
}

// ---- what is shown, and where

/** Draws something anew, and gives the focus back to the button that had it, or else to the diagram. */
function keepingFocus(parent, redraw) {
  const held = parent.contains(document.activeElement) && document.activeElement !== parent ? document.activeElement : null;
  redraw();
  if (!held || held.isConnected) return;
  const again = [...parent.querySelectorAll("button")].find(button => button.textContent === held.textContent);
  (again ?? svg).focus({preventScroll: true});
}

function arrange() { keepingFocus(document.querySelector("main"), placeRows); }

function placeRows() {
  const hitsOnly = find("only-hits").checked && find("search").value !== "", pastOnly = find("only-past").checked && chosen >= 0;
  essentialOnly = essential.size > 0 && find("only-essential").checked && !hitsOnly;
  withMessages = essentialOnly && !!data.messages && find("with-messages").checked;
  const whole = !hitsOnly && !pastOnly && !essentialOnly && !hiddenNodes.size;
  shown = whole ? everything : everything.filter(first => rowOf(first).some(at =>
    !hiddenNodes.has(steps[at].node) && (!hitsOnly || matches[at]) && (!pastOnly || at === chosen || past[at])
    && (!essentialOnly || at === chosen || essential.has(at) || unfolded.has(at) || linesOf(at))));
  folds = new Map();
  if (essentialOnly && !pastOnly && !withMessages) {
    let next = 0;
    for (const at of [...shown, count]) {
      if (at - next >= data.leastFolded) folds.set(next, at - next);
      next = at + 1;
    }
    shown = [...shown, ...folds.keys()].sort((one, other) => one - other);
  }
  const open = nodes.map((_, node) => node).filter(node => !hiddenNodes.has(node));
  const gap = split < nodes.length ? GUTTER : 0; // before the second run
  const free = chart.clientWidth / scale - GUTTER - gap - FIRST - LAST;
  const longest = Math.max(0, ...shown.slice(0, MEASURED).map(at => saidOf(at).length)) * LETTER + 8;
  const room = free - Math.max(SAID_MIN, Math.min(longest, free - LANE_READABLE * open.length));
  lane = withMessages ? LANE_MIN : Math.min(LANE_MAX, Math.max(LANE_MIN, room / Math.max(1, open.length)));
  lanes = new Map(open.map((node, at) => [node, GUTTER + FIRST + lane * at + (node < split ? 0 : gap)]));
  const first = open.filter(node => node < split).length;
  ends = [GUTTER + FIRST + lane * first, GUTTER + gap + FIRST + LAST + lane * open.length];
  if (!gap && open.length && shown.length <= MEASURED) { // what rows say begins where the labels end
    const labelled = shown.filter(at => !folds.has(at) && isLabelled(at)).map(at => steps[at]);
    const reach = labelled.map(step => labelStart(step) + safe(step.label).length * LETTER + 16);
    ends[1] = Math.min(ends[1], Math.max(lanes.get(open.at(-1)) + LAST / 2, ...reach));
  }
  width = Math.max(chart.clientWidth / scale, ends[1] + SAID_LEAST);
  space.style.height = `${shown.length * ROW * scale + 20}px`;
  space.style.width = `${width * scale}px`;
  heads.style.width = `${width * scale}px`;
  heads.className = `${lane < 100 ? "narrow" : ""} ${isTwoRuns ? "two" : ""}`;
  heads.replaceChildren();
  data.runs?.forEach((name, side) => {
    const left = (side ? ends[0] : 0) + GUTTER, style = put(heads, "b", `${["first", "second"][side]}: ${name}`).style;
    Object.assign(style, {left: `${left * scale}px`, maxWidth: `${((side ? width : ends[0]) - left) * scale}px`});
  });
  for (const node of open) {
    const head = put(heads, "button", nodes[node], data.guilty.includes(node) ? "guilty" : "");
    head.type = "button";
    head.title = `${safe(nodes[node])}: hide this node`;
    head.style.left = `${lanes.get(node) * scale}px`;
    head.style.maxWidth = `${lane * scale - 4}px`;
    head.onclick = () => { hiddenNodes.add(node); refresh(); };
  }
  const list = find("hidden");
  list.replaceChildren();
  for (const node of hiddenNodes) {
    const back = put(list, "button", `show ${nodes[node]}`);
    back.type = "button";
    back.onclick = () => { hiddenNodes.delete(node); refresh(); };
  }
}

function refresh() { arrange(); paint(); overview(); }

// ---- the rows in view

let drawn = [0, 0];

const inView = () => {
  const first = Math.floor(chart.scrollTop / (ROW * scale));
  return [first, Math.min(shown.length, first + Math.ceil(chart.clientHeight / (ROW * scale)) + 1)];
};

function paint(only) {
  const [above, below] = inView();
  const [first, last] = only ?? [Math.max(0, above - SPARE), Math.min(shown.length, below + SPARE)];
  drawn = [first, last];
  const height = Math.max(0, last - first) * ROW;
  svg.replaceChildren();
  svg.setAttribute("viewBox", `0 ${first * ROW} ${width} ${height}`);
  svg.setAttribute("width", width * scale);
  svg.setAttribute("height", height * scale);
  svg.style.top = `${HEADS + first * ROW * scale}px`;
  const rows = draw(svg, "g", {}), top = first * ROW, end = last * ROW;
  const lines = draw(svg, "g", {"pointer-events": "none"}), marks = draw(svg, "g", {role: "none"});
  const up = new Map([...lanes.keys()].map(node => [node, -1])); // since when each node is up
  for (const [node, from, to] of data.down) {
    span(lines, "lane", lanes.get(node), up.get(node), from, top, end);
    span(lines, "lane down", lanes.get(node), from, to, top, end);
    up.set(node, to);
  }
  for (const [node, x] of lanes) if (up.get(node) < count) span(lines, "lane", x, up.get(node), count, top, end);
  for (const [node, from, to] of data.paused) span(lines, "lane paused", lanes.get(node), from, to, top, end);
  for (const [one, other, from, to] of data.cuts)
    for (const x of cutPlaces(lanes.get(one), lanes.get(other))) span(lines, "cut", x, from, to, top, end);
  if (chosen >= 0 && steps[chosen].from >= 0)
    span(lines, "flight", lanes.get(steps[chosen].from), steps[chosen].sent, chosen, top, end);
  for (let row = first; row < last; row++) {
    if (folds.has(shown[row])) { fold(marks, shown[row], row * ROW); continue; }
    const here = rowOf(shown[row]), differs = steps[here[0]].differs || "";
    const kind = `row ${differs} ${here.includes(chosen) ? "selected" : ""} ${here.some(at => matches[at]) ? "hit" : ""}`;
    draw(rows, "rect", {class: kind, x: 0, y: row * ROW, width, height: ROW, "data-step": here[0] + 1});
    if (differs) draw(marks, "text", {class: "sign", x: 2, y: row * ROW + ROW / 2 + 4}, data.signs[differs]);
    for (const at of here) event(marks, at, row * ROW + ROW / 2);
  }
  const active = chosen >= 0 && rowOf(shown[lower(chosen)] ?? -1).includes(chosen);
  svg.setAttribute("aria-activedescendant", active ? `step-${chosen + 1}` : "");
}

/** The row that stands for some hidden events. */
function fold(parent, at, y) {
  const group = draw(parent, "g", {class: "fold", "data-fold": at}), hiddenCount = folds.get(at);
  draw(group, "rect", {x: 0, y: y + 3, width, height: ROW - 6});
  draw(group, "text", {x: GUTTER + FIRST, y: y + ROW / 2 + 4}, `▸ ${hiddenCount} ${hiddenCount === 1 ? "event" : "events"}`);
}

/** Shows the hidden events from one on, or hides them again. */
function unfold(first) {
  const isOpen = unfolded.has(first);
  for (let at = first; at < count && !essential.has(at) && !linesOf(at); at++) unfolded[isOpen ? "delete" : "add"](at);
  refresh();
}

/** Where the cut between two lanes is drawn: midway for neighbours, else beside each, and never on a third. */
function cutPlaces(one, other) {
  const left = Math.min(one, other), right = Math.max(one, other);
  const between = [...lanes.values()].filter(x => x > left && x < right);
  if (!between.length) return [(left + right) / 2];
  return [left + (Math.min(...between) - left) / 4, right - (right - Math.max(...between)) / 4];
}

/** A vertical line between two events, as far as it is in view. */
function span(parent, kind, x, from, to, top, end) {
  if (!(x >= 0)) return;
  const y = at => (lower(at) + 0.5) * ROW;
  const y1 = Math.max(top, from < 0 ? 0 : y(from)), y2 = Math.min(end, to >= count ? shown.length * ROW : y(to));
  if (y2 > y1) draw(parent, "line", {class: kind, x1: x, x2: x, y1, y2});
}

/** The row of an event, or of the next one that is shown. */
function lower(at) {
  let low = 0, high = shown.length;
  if (steps[at]?.second) at--;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (shown[middle] < at) low = middle + 1; else high = middle;
  }
  return low;
}

/** Where the label of an event begins: on an arrow that has room for it, else right of what is drawn. */
function labelStart(step) {
  const x = lanes.get(step.node), from = lanes.get(step.from) ?? x;
  const room = Math.abs(x - from) - 24 - safe(step.label).length * LETTER;
  return room > 12 ? Math.min(x, from) + (from > x ? 18 : 6) + room / 2 : Math.max(x, from) + 12;
}

function event(parent, at, y) {
  const step = steps[at], side = sideOf(at), x = lanes.get(step.node), from = lanes.get(step.from);
  if (x === undefined) return;
  const apart = !data.isThreads && chosen >= 0 && at !== chosen && at !== twinOf(chosen) && !past[at]
    && (side === sideOf(chosen) || twinOf(chosen) >= 0);
  const kind = [
    "event", KINDS[step.kind], violations.includes(at) ? "bad" : "", at === chosen ? "selected" : "",
    past[at] ? "past" : "", apart ? "apart" : "", matches[at] ? "hit" : "", step.lost ? "lost" : "",
    telling.has(at) ? "telling" : "", step.differs || "", isLabelled(at) ? "" : "exchange",
  ].filter(Boolean).join(" ");
  const group = draw(parent, "g", {class: kind, id: `step-${at + 1}`, role: "option", "aria-selected": at === chosen, "data-step": at + 1});
  const said = saidOf(at), whole = [`${numberOf(at)}. ${step.words}`, said, data.marks?.[step.differs]].filter(Boolean).join("; ");
  draw(group, "title", {}, safe(whole)); // texts may be cut
  const left = side ? ends[0] + GUTTER : GUTTER, start = labelStart(step);
  const right = !side && split < nodes.length ? ends[0] : said ? ends[1] : width; // as far as nothing else stands
  draw(group, "text", {class: "number", x: left - 14, y: y + 4, "text-anchor": "end"}, String(numberOf(at)));
  if (at === deciding) draw(group, "text", {class: "star", x: left - 8, y: y + 5}, "★");
  if (linesOf(at)) return exchange(group, linesOf(at), y);
  if (from !== undefined && from !== x) arrow(group, from, x, y, 9);
  if (isLabelled(at)) {
    const label = clip(safe(step.label), right - start - 6);
    draw(group, "rect", {class: "back", x: start - 3, y: y - 9, width: label.length * LETTER + 4, height: 18});
    draw(group, "text", {class: "label", x: start, y: y + 4}, label);
  }
  shape(group, KINDS[step.kind], x, y);
  draw(group, "text", {class: isLabelled(at) ? "said" : "said told", x: ends[1], y: y + 4}, clip(safe(said), width - ends[1]));
}

/** An arrow that ends `gap` pixels before a lane, and in a cross if its message never arrives. */
function arrow(parent, from, x, y, gap, isMissed) {
  const side = from < x ? -1 : 1, tip = x + side * gap;
  draw(parent, "path", {class: isMissed ? "arrow missed" : "arrow", d: `M${from} ${y}H${tip + side * 6}`});
  if (isMissed) draw(parent, "path", {class: "arrow", d: `M${tip} ${y - 5}l${side * 10} 10m0 -10l${side * -10} 10`});
  else draw(parent, "path", {class: "head", d: `M${tip} ${y}l${side * 9} -5v10z`});
}

/** The chosen messages of an event, with its notes. A row has room for two lines, and the panel has all. */
function exchange(parent, [first, ...others], middle) {
  const parts = others.length ? [[[first], middle - 6], [others, middle + 7]] : [[[first], middle]];
  for (const [lines, y] of parts) {
    for (const {from, to} of lines) for (const [node, isMissed] of to) {
      if (!lanes.has(from) || !lanes.has(node)) continue;
      arrow(parent, lanes.get(from), lanes.get(node), y, 2, isMissed);
      draw(parent, "circle", {class: "head", cx: lanes.get(from), cy: y, r: 3});
    }
    const x = ends[1] + (lines[0].from < 0 ? 0 : 4 * LETTER);
    draw(parent, "text", {class: lines[0].from < 0 ? "said told" : "said", x, y: y + 4}, clip(safe(lines.map(line => line.text).join("; ")), width - x));
  }
}

/** Each kind has a shape of its own: colour is never the only sign. */
function shape(parent, kind, x, y) {
  if (kind === "deliver") draw(parent, "circle", {class: "mark", cx: x, cy: y, r: 6});
  else {
    const points = {timer: "0,-7 7,6 -7,6", input: "0,-8 8,0 0,8 -8,0", fault: "-6,-6 6,-6 6,6 -6,6"}[kind];
    draw(parent, "polygon", {class: "mark", points, transform: `translate(${x} ${y})`});
  }
}

// ---- the whole run at the side: violation, causes of the selected event, faults, matches

const marks = document.createElement("canvas");
marks.width = 26;
let frame = "";

/** Draws the marks anew; `view` copies them under the frame of what is in view. */
function overview() {
  const high = marks.height = map.height = map.clientHeight, pen = marks.getContext("2d");
  if (!high) return;
  const style = getComputedStyle(document.documentElement), thick = Math.max(2, Math.floor(high / shown.length) - 1);
  const columns = [
    ["fault", 2, 5, at => KINDS[steps[at].kind] === "fault"], ["deliver", 8, 7, at => past[at]],
    ["timer", 16, 5, at => matches[at]], ["input", 21, 5, at => steps[at].differs],
    ["bad", 0, 26, at => violations.includes(at)],
  ];
  for (const [colour, x, wide, marked] of columns) {
    pen.fillStyle = style.getPropertyValue(`--${colour}`);
    let last = -1;
    for (let row = 0; row < shown.length; row++) {
      const y = Math.floor((row / shown.length) * high);
      if (y === last || !rowOf(shown[row]).some(marked)) continue;
      pen.fillRect(x, y, wide, thick);
      last = y;
    }
  }
  frame = style.getPropertyValue("--ink");
  view();
}

function view() {
  const high = map.height, pen = map.getContext("2d"), all = Math.max(1, chart.scrollHeight);
  if (!high) return;
  pen.clearRect(0, 0, 26, high);
  pen.drawImage(marks, 0, 0);
  pen.strokeStyle = frame;
  pen.strokeRect(0.5, (chart.scrollTop / all) * high + 0.5, 25, Math.max(4, (chart.clientHeight / all) * high - 1));
}

// ---- one event

/** What could have caused an event; for the violation also what could have caused the state of the nodes it names. */
function pastOf(at) {
  const found = new Uint8Array(count), open = [at];
  const add = cause => { if (!found[cause]) { found[cause] = 1; open.push(cause); } };
  if (violations.includes(at)) for (const node of data.guilty) {
    if ((node < split ? 0 : 1) !== sideOf(at)) continue;
    let last = at - 1;
    while (last >= 0 && steps[last].node !== node) last--;
    if (last >= 0) add(last);
  }
  while (open.length) steps[open.pop()].causes.forEach(add);
  return found;
}

/** The state of a node after an event: its fields, and the values before that event where they changed. */
function stateAt(node, at) {
  const state = new Map(Object.entries(data.start[node] || {})), before = new Map();
  for (let one = 0; one <= at; one++) {
    if (steps[one].node !== node && !steps[one].wide) continue;
    for (const [field, value] of Object.entries(steps[one].state?.[node] || {})) {
      if (one === at) before.set(field, state.get(field));
      state.set(field, value);
    }
  }
  return [state, before];
}

/** A value as text, or as parts that open where it has parts. */
function tree(parent, value, open) {
  const parts = value !== null && typeof value === "object" ? Object.entries(value) : [];
  const text = JSON.stringify(value) ?? "";
  if (!parts.length || text.length < 48) return put(parent, "span", typeof value === "string" && value ? value : text);
  const whole = put(parent, "details");
  whole.open = open;
  put(whole, "summary", Array.isArray(value) ? `${parts.length} items` : `${parts.length} fields`);
  for (const [name, part] of parts) {
    const line = put(whole, "div");
    put(line, "span", `${name}: `);
    tree(line, part, false);
  }
  return whole;
}

function part(head, lines, id) {
  if (!lines.length) return;
  put(panel, "h2", head);
  put(panel, "pre", lines.join("\n")).id = id;
}

function link(parent, text, at) {
  if (!(at >= 0)) return;
  const button = put(parent, "button", text);
  button.type = "button";
  button.onclick = () => choose(at, true);
}

/** Text in pieces, each with its style. */
function styled(parent, pieces) {
  for (const [text, style] of pieces) put(parent, "span", text, style && `is-${style}`);
}

/** The code around one frame of the selected event, and all its frames to choose from. */
function source() {
  const frames = data.frames?.[chosen];
  if (!frames) return;
  const head = put(panel, "h2"), status = put(panel, "p", "", "status"), code = put(panel, "div", "", "code");
  const list = put(panel, "div", "", "stack");
  code.id = "source";
  const show = index => {
    const excerpt = data.excerpts[frames[index][0]];
    head.textContent = safe(excerpt.place);
    status.textContent = [data.caveats[chosen], excerpt.status].filter(Boolean).join(" ");
    code.replaceChildren();
    for (const [number, pieces] of excerpt.rows) {
      const line = put(code, "div", "", number === excerpt.line ? "here" : "");
      put(line, "span", `${number === excerpt.line ? "▶" : " "}${String(number).padStart(4)} `, "is-dim");
      styled(line, pieces);
      const hanging = 8 + Math.max(0, line.textContent.slice(6).search(/\S/)); // a long line continues below its code
      Object.assign(line.style, {paddingLeft: `${hanging}ch`, textIndent: `-${hanging}ch`});
    }
    [...list.children].forEach((button, one) => button.setAttribute("aria-pressed", one === index));
  };
  frames.forEach(([excerpt, caption], index) => {
    const button = put(list, "button", `${data.excerpts[excerpt].place} · ${caption}`);
    button.type = "button";
    button.onclick = () => show(index);
  });
  show(Math.max(0, frames.findIndex(frame => frame[2])));
}

/** The network after the selected event, with the flow tables of its switch and of those that the violation names. */
function network() {
  if (!data.networks?.[chosen]) return;
  const [drawing, tables] = data.networks[chosen];
  put(panel, "h2", "Network after it");
  const picture = put(panel, "div", "", "code");
  picture.id = "network";
  for (const pieces of data.drawings[drawing]) styled(put(picture, "div"), pieces);
  for (const [name, entries] of tables) {
    put(panel, "h2", `Flow table of ${name}${entries.length ? "" : ": empty"}`);
    const table = put(panel, "table", "", "flows");
    for (const [match, actions, step] of entries) {
      const row = put(table, "tr", "", step === chosen + 1 ? "changed" : "");
      put(row, "td", match);
      put(row, "td", actions);
      if (step) link(put(row, "td"), `set in ${data.isStory ? "event" : "step"} ${step}`, step - 1); else put(row, "td", "from the start");
    }
  }
}

/** The state of a node after the selected event, with the values that this has replaced. */
function stateTable(node) {
  const [state, before] = stateAt(node, chosen);
  if (!state.size) return;
  put(panel, "h2", `State of ${nodes[node]} after it`);
  const table = put(panel, "table");
  for (const [field, value] of state) {
    const row = put(table, "tr", "", before.has(field) ? "changed" : ""), old = before.get(field);
    put(row, "td", field);
    const cell = put(row, "td");
    if (old !== undefined) { put(cell, "span", typeof old === "string" && old ? old : JSON.stringify(old), "before"); cell.append(" "); }
    tree(cell, value, false);
  }
}

const sentences = [...document.querySelectorAll(".story a")].map(anchor => ({at: stepIn(anchor.hash), row: anchor.closest("li")}));

/** Marks the sentences of the story that are about the selected event, and leads back to them or to the one before it. */
function story() {
  for (const {row} of sentences) row.removeAttribute("aria-current");
  const own = sentences.filter(({at}) => at === chosen);
  for (const {row} of own) row.setAttribute("aria-current", "step");
  const earlier = sentences.filter(({at, row}) => at < chosen && row.querySelector("time")).slice(-1);
  for (const {at, row} of own.length ? own : earlier) {
    const text = (row.querySelector("span") ?? row).innerText.split("\n")[0];
    const button = put(panel, "button", `${own.length ? "In the story" : "After"}: ${text}`, "sentence");
    button.type = "button";
    button.onclick = () => { if (at !== chosen) choose(at, true); row.scrollIntoView({block: "nearest"}); };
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

function tell() {
  panel.replaceChildren();
  const bad = violations.indexOf(chosen);
  if (chosen < 0) { put(panel, "h2", "No event is selected").id = "what"; story(); system(); return; }
  const step = steps[chosen], more = step.more || {};
  const run = split < nodes.length ? ["first run, ", "second run, "][sideOf(chosen)] : "";
  put(panel, "h2", `${run}${numberOf(chosen)}. ${step.words}`).id = "what";
  story();
  if (bad >= 0) { put(panel, "p", data.verdicts[bad], "verdict"); system(); }
  if (step.time) put(panel, "p", `at ${step.time} virtual seconds`, "facts");
  part("Messages", (linesOf(chosen) ?? []).map(line => line.text), "exchange");
  source();
  network();
  const links = put(panel, "p");
  link(links, step.from >= 0 ? "where it was sent" : "its cause", step.sent);
  if (more.repeats && !isTwoRuns) link(links, `the same message as in step ${more.repeats}`, more.repeats - 1);
  link(links, "previous on the node", onNode(-1));
  link(links, "next on the node", onNode(1));
  part("Trouble", more.trouble ? [more.trouble] : [], "trouble");
  part("What changed", more.changes || [], "changes");
  part("In the other run", step.differs ? [data.marks[step.differs], ...step.changed] : [], "other");
  if (more.payload !== undefined) { put(panel, "h2", "Payload"); tree(put(panel, "div", "", "payload"), more.payload, true); }
  for (const [id, content] of Object.entries(more.undelivered ?? {})) {
    put(panel, "h2", `Never arrives: ${id}`);
    tree(put(panel, "div", "", "payload"), content, true);
  }
  for (const node of new Set([step.node, ...data.named.filter(node => (node < split ? 0 : 1) === sideOf(chosen))])) stateTable(node);
  part("Log", more.log || [], "log");
  part("Why it is needed", more.why ? [more.why] : [], "why");
  const led = all.filter(at => past[at] && sideOf(at) === sideOf(chosen)), left = led.length - LED_MAX;
  const lines = led.slice(-LED_MAX).map(at => `${numberOf(at)}. ${steps[at].id}`);
  if (left > 0) lines.unshift(`… ${left} earlier`);
  if (!data.isThreads) part(`What led to it: ${led.length} events`, lines, "past");
}

// ---- the diagram as a picture, such as for a ticket

/** The diagram with its title and the names of the nodes, on a canvas; of a long run, the events in view and after. */
async function picture() {
  const first = shown.length > PICTURE_MAX ? Math.min(inView()[0], shown.length - PICTURE_MAX) : 0;
  const last = Math.min(shown.length, first + PICTURE_MAX), said = [...document.querySelectorAll("h1, header .verdict")];
  paint([first, last]);
  const copy = svg.cloneNode(true);
  paint();
  const above = said.length * 20 + HEADS + 10, high = (last - first) * ROW + above + 10, top = first * ROW - above;
  for (const [name, value] of Object.entries({viewBox: `0 ${top} ${width} ${high}`, width: width * 2, height: high * 2, style: ""}))
    copy.setAttribute(name, value);
  said.forEach((line, at) => draw(copy, "text", {x: 16, y: top + 20 * (at + 1), class: line.className || "title"}, safe(line.textContent)));
  for (const [node, x] of lanes) {
    const kind = data.guilty.includes(node) ? "verdict" : "title";
    draw(copy, "text", {x, y: first * ROW - 12, class: kind, "text-anchor": "middle"}, clip(safe(nodes[node]), lane));
  }
  draw(copy, "style", {}, document.querySelector("style").textContent);
  const image = new Image(), canvas = document.createElement("canvas");
  image.src = `data:image/svg+xml,${encodeURIComponent(new XMLSerializer().serializeToString(copy))}`;
  await image.decode();
  [canvas.width, canvas.height] = [image.width, image.height];
  const pen = canvas.getContext("2d");
  pen.fillStyle = getComputedStyle(document.body).backgroundColor;
  pen.fillRect(0, 0, canvas.width, canvas.height);
  pen.drawImage(image, 0, 0);
  return canvas;
}

async function save() {
  const made = put(document.body, "a");
  made.href = (await picture()).toDataURL();
  made.download = `${document.title.replace(/[^\w-]+/g, "-")}.png`;
  made.click();
  made.remove();
}

// ---- moving

function choose(at, scroll) {
  if (at < 0 || at >= count) { chosen = -1; past = none; }
  else {
    const twin = twinOf(at);
    chosen = at;
    past = pastOf(at);
    if (twin >= 0) pastOf(twin).forEach((led, one) => { past[one] |= led; });
    hiddenNodes.delete(steps[at].node);
  }
  try { history.replaceState(null, "", chosen < 0 ? "#" : `#step=${chosen + 1}`); } catch { /* a page without an address */ }
  if (parent !== window) parent.postMessage({step: chosen + 1}, "*"); // a page around this one may ask more
  arrange();
  if (scroll && chosen >= 0) reveal();
  paint();
  overview();
  keepingFocus(panel, tell);
}

function reveal() {
  const y = lower(chosen) * ROW * scale, high = chart.clientHeight - HEADS;
  if (y < chart.scrollTop + ROW || y > chart.scrollTop + high - 2 * ROW) chart.scrollTop = y - high / 2;
}

function onNode(by) {
  for (let at = chosen + by; at >= 0 && at < count; at += by) if (steps[at].node === steps[chosen].node) return at;
  return -1;
}

function go(by) {
  if (!shown.length) return;
  let row = chosen < 0 ? (by > 0 ? 0 : shown.length - 1) : lower(chosen) + by;
  if (folds.has(shown[row])) row += by;
  if (row < 0 || row >= shown.length) return;
  const here = rowOf(shown[row]); // stay in the run in which one is
  choose(here.find(at => chosen >= 0 && sideOf(at) === sideOf(chosen)) ?? here[0], true);
}

let searched = null; // what each event says, made for the first search

function search(text) {
  const wanted = text.toLowerCase();
  if (wanted) searched ??= steps.map(({told}, at) => [
    told.id, told.words, told.said, data.repeated?.[at], ...(data.messages?.lines[at] ?? []).map(line => line.text),
    JSON.stringify([told.more, told.state])].join("\n").toLowerCase());
  hits = wanted ? all.filter(at => searched[at].includes(wanted)) : [];
  matches = new Uint8Array(count);
  for (const at of hits) matches[at] = 1;
  find("hits").textContent = wanted ? `${hits.length} of ${count} events match` : "";
  refresh();
}

function nextHit() {
  if (hits.length) choose(hits.find(at => at > chosen) ?? hits[0], true);
}

function zoom(factor) {
  const middle = chart.scrollTop / scale;
  scale = factor ? Math.min(3, Math.max(0.25, scale * factor)) : 1;
  arrange();
  chart.scrollTop = middle * scale;
  paint();
  overview();
}

function toggle(id) { find(id).checked = !find(id).checked; refresh(); if (chosen >= 0) { reveal(); paint(); } }

const keys = {
  j: () => go(1), ArrowDown: () => go(1), k: () => go(-1), ArrowUp: () => go(-1),
  n: () => chosen >= 0 && onNode(1) >= 0 && choose(onNode(1), true),
  N: () => chosen >= 0 && onNode(-1) >= 0 && choose(onNode(-1), true),
  c: () => chosen >= 0 && steps[chosen].sent >= 0 && choose(steps[chosen].sent, true),
  v: () => violations.length && choose(violations.find(at => at > chosen) ?? violations[0], true),
  "!": () => deciding >= 0 && choose(deciding, true), x: () => chosen >= 0 && unfold(chosen + 1),
  M: () => toggle("with-messages"), p: () => toggle("only-past"), "/": () => find("search").focus(),
  "+": () => zoom(1.25), "=": () => zoom(1.25), "-": () => zoom(0.8), 0: () => zoom(0), Escape: () => choose(-1),
};

svg.addEventListener("click", click => {
  const mark = click.target.closest("[data-step]"), folded = click.target.closest("[data-fold]");
  if (folded) unfold(Number(folded.dataset.fold));
  if (mark) choose(Number(mark.dataset.step) - 1);
});
document.addEventListener("keydown", key => {
  if (key.ctrlKey || key.metaKey || key.altKey || key.target === find("search")) return;
  if (key.key.startsWith("Arrow") && key.target.closest("#told")) return; // they scroll the story or the details
  if (keys[key.key]) { keys[key.key](); key.preventDefault(); }
});
find("search").addEventListener("input", input => search(input.target.value));
find("search").addEventListener("keydown", key => {
  if (key.key === "Enter") nextHit();
  if (key.key === "Escape") { key.target.value = ""; search(""); svg.focus(); }
});
find("only-hits").addEventListener("change", refresh);
find("only-past").addEventListener("change", refresh);
for (const id of ["only-essential", "with-messages"]) find(id).addEventListener("change", () => { refresh(); if (chosen >= 0) { reveal(); paint(); } });
find("essential").hidden = !essential.size;
if (data.messages) {
  find("messages").hidden = false;
  find("messages").lastChild.textContent = data.messages.description;
  find("with-messages").checked = data.messages.isShown;
}
find("violation").addEventListener("click", keys.v);
find("deciding").addEventListener("click", keys["!"]);
find("deciding").hidden = deciding < 0;
find("violation").hidden = !violations.length;
find("smaller").addEventListener("click", () => zoom(0.8));
find("larger").addEventListener("click", () => zoom(1.25));
find("save").addEventListener("click", save);
find("keys").addEventListener("click", click => {
  find("help").hidden = !find("help").hidden;
  click.target.setAttribute("aria-expanded", String(!find("help").hidden));
});
let waiting = false;
chart.addEventListener("scroll", () => {
  if (waiting) return;
  waiting = true;
  requestAnimationFrame(() => {
    const [first, last] = inView();
    waiting = false;
    if (first < drawn[0] || last > drawn[1]) paint();
    view();
  });
});
map.addEventListener("click", click => {
  chart.scrollTop = (click.offsetY / map.clientHeight) * chart.scrollHeight - chart.clientHeight / 2;
});
new ResizeObserver(refresh).observe(chart);
addEventListener("hashchange", () => follow(asked()));
document.addEventListener("click", click => { // also if the address names that event already
  const at = stepIn(click.target.closest("a")?.getAttribute("href") ?? "");
  if (at !== null) { click.preventDefault(); follow(at); }
});
addEventListener("beforeprint", () => paint(shown.length <= PRINT_MAX ? [0, shown.length] : undefined));
addEventListener("afterprint", () => paint());

/** Selects an event, and brings the diagram onto the screen. */
function follow(at) {
  choose(at, true);
  chart.scrollIntoView({block: "nearest"});
}

/** The event that a link such as `#step=12` names, or null. */
function stepIn(hash) {
  const named = /^#step=(\d+)$/.exec(hash);
  return named && Number(named[1]) <= count ? Number(named[1]) - 1 : null;
}

/** The event that the address names; else the deciding step, else the violation. */
function asked() { return stepIn(location.hash) ?? data.opening ?? violations[0] ?? -1; }

find("times").open = innerHeight >= TIMES_LEAST_HEIGHT;
choose(asked(), true);
