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
const PRINT_MAX = 2000; // events on paper; of a longer run, those in view
const PICTURE_MAX = 250; // events of a saved picture: browsers make none that is much higher
const TIMES_LEAST_HEIGHT = 780; // in a lower window, the chart over time begins folded
const SAID_LEAST = isTwoRuns ? 420 : 180; // with less room for what rows say, the diagram scrolls sideways
const LANE_READABLE = 130, MEASURED = 500; // wider lanes yield to what the first rows say
const SPARE = 16; // rows drawn above and below what is in view, so that most scrolling draws nothing
const NODES_ALL = 8; // of more nodes, those without any part in the run begin hidden
const KINDS = ["deliver", "timer", "input", "fault"];
const unit = data.isStory ? "event" : "step"; // beside a numbered story, only that has steps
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
const noteOf = at => data.notes[at] || essentialOnly && data.repeated[at];
const saidOf = at => linesOf(at)?.[0].text || noteOf(at) || steps[at].said;
const isLabelled = at => !(withMessages || essentialOnly && data.isStory) || !(linesOf(at) || noteOf(at)); // else its words name it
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
  const hitsOnly = find("only-hits").checked && wanted !== "", pastOnly = find("only-past").checked && chosen >= 0;
  essentialOnly = essential.size > 0 && find("only-essential").checked && !hitsOnly;
  withMessages = essentialOnly && !!data.messages && find("with-messages").checked;
  const whole = !hitsOnly && !pastOnly && !essentialOnly && !hiddenNodes.size;
  shown = whole ? everything : everything.filter(first => rowOf(first).some(at =>
    !hiddenNodes.has(steps[at].node) && (at === chosen || (!hitsOnly || matches[at]) && (!pastOnly || past[at])
    && (!essentialOnly || essential.has(at) || unfolded.has(at) || linesOf(at)))));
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

// ---- the causes of an event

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

// ---- the diagram as a picture, such as for a ticket

/** The diagram with its title and the names of the nodes, on a canvas; of a long run, the events in view and after. */
async function picture() {
  const first = shown.length > PICTURE_MAX ? Math.min(inView()[0], shown.length - PICTURE_MAX) : 0;
  const last = Math.min(shown.length, first + PICTURE_MAX), said = [...document.querySelectorAll("h1, header :is(.verdict, .outcome)")];
  paint([first, last]);
  const copy = svg.cloneNode(true);
  paint();
  const above = said.length * 20 + HEADS + 10, high = (last - first) * ROW + above + 10, top = first * ROW - above;
  for (const [name, value] of Object.entries({viewBox: `0 ${top} ${width} ${high}`, width: width * 2, height: high * 2, style: ""}))
    copy.setAttribute(name, value);
  said.forEach((line, at) => draw(copy, "text", {x: 16, y: top + 20 * (at + 1), class: line.matches(".verdict") ? "verdict" : "title"}, safe(line.textContent)));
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
