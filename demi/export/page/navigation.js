
// Selecting events by mouse, keys and address, and keeping the selection in view and in the history.

const opening = data.opening ?? violations[0] ?? -1;
const isFramed = parent !== window; // The page around this one then keeps the address and the history.
let missing = null; // what the address names, if that is no event

function choose(at) {
  missing = null;
  if (at < 0 || at >= count) { chosen = -1; past = none; }
  else {
    const twin = twinOf(at);
    chosen = at;
    past = pastOf(at);
    if (twin >= 0) pastOf(twin).forEach((led, one) => { past[one] |= led; });
    hiddenNodes.delete(steps[at].node);
  }
  arrange();
  reveal();
  paint();
  overview();
  keepingFocus(panel, tell);
  panel.scrollTop = 0;
}

/** Scrolls the diagram to the selected event. */
function reveal() {
  if (chosen < 0) return;
  const y = lower(chosen) * ROW * scale, high = chart.clientHeight - HEADS;
  if (y < chart.scrollTop || y > chart.scrollTop + high - ROW * scale) chart.scrollTop = y - high / 2;
  const x = (lanes.get(steps[chosen].node) ?? 0) * scale;
  if (x < chart.scrollLeft + FIRST || x > chart.scrollLeft + chart.clientWidth - FIRST) chart.scrollLeft = x - chart.clientWidth / 2;
}

/** Scrolls the window to the diagram and the details, which together are never higher than it. */
function bringIntoView() {
  panel.scrollIntoView({block: "nearest"});
  chart.scrollIntoView({block: "nearest"});
}

/** Selects an event for the reader. Back returns from a jump, but not from each step of the arrow keys. */
function select(at, isJump) {
  const isNew = at !== chosen || missing !== null;
  choose(at);
  if (chosen >= 0) bringIntoView();
  const hash = chosen < 0 ? "" : `#step=${chosen + 1}`;
  if (isFramed) return parent.postMessage({step: chosen + 1, hash, isJump: isJump && isNew}, "*");
  try {
    history[isJump && isNew ? "pushState" : "replaceState"](null, "", hash || "#");
  } catch { /* a page without an address */ }
}

const jump = at => select(at, true);

/** Selects the event that an address such as `#step=12` names, or else the one at which the page opens. */
function follow(hash) {
  const named = /^#step=(.*)$/.exec(hash)?.[1];
  const exists = /^\d+$/.test(named) && Number(named) >= 1 && Number(named) <= count;
  choose(named === undefined ? opening : exists ? Number(named) - 1 : -1);
  if (named !== undefined && !exists) { missing = named; tell(); }
  if (named !== undefined) bringIntoView();
  if (isFramed) parent.postMessage({step: chosen + 1, isShown: named !== undefined}, "*");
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
  select(here.find(at => chosen >= 0 && sideOf(at) === sideOf(chosen)) ?? here[0], false);
}

function nextHit() {
  if (!hits.length) return;
  jump(hits.find(at => at > chosen) ?? hits[0]);
  const found = panel.querySelector(".found"); // Only the details scroll, since the window has the diagram too.
  const below = found ? found.getBoundingClientRect().top - panel.getBoundingClientRect().top : 0;
  if (below > panel.clientHeight - ROW) panel.scrollTop = below - panel.clientHeight / 2;
}

function zoom(factor) {
  const middle = chart.scrollTop / scale;
  scale = factor ? Math.min(3, Math.max(0.25, scale * factor)) : 1;
  arrange();
  chart.scrollTop = middle * scale;
  paint();
  overview();
}

function refreshAtSelection() { refresh(); reveal(); paint(); }

function toggle(id) { find(id).checked = !find(id).checked; refreshAtSelection(); }

const keys = {
  j: () => go(1), ArrowDown: () => go(1), k: () => go(-1), ArrowUp: () => go(-1),
  n: () => chosen >= 0 && onNode(1) >= 0 && select(onNode(1), false),
  N: () => chosen >= 0 && onNode(-1) >= 0 && select(onNode(-1), false),
  c: () => chosen >= 0 && steps[chosen].sent >= 0 && jump(steps[chosen].sent),
  v: () => violations.length && jump(violations.find(at => at > chosen) ?? violations[0]),
  "!": () => deciding >= 0 && jump(deciding), x: () => chosen >= 0 && unfold(chosen + 1),
  M: () => toggle("with-messages"), p: () => toggle("only-past"), "/": () => find("search").focus(),
  "+": () => zoom(1.25), "=": () => zoom(1.25), "-": () => zoom(0.8), 0: () => zoom(0), Escape: () => select(-1, false),
};

svg.addEventListener("click", click => {
  const mark = click.target.closest("[data-step]"), fold = click.target.closest("[data-fold]");
  if (click.detail > 1) return; // The first click of a double one may have moved the rows.
  if (fold) unfold(Number(fold.dataset.fold));
  if (mark) jump(Number(mark.dataset.step) - 1);
});
document.addEventListener("keydown", key => {
  if (key.ctrlKey || key.metaKey || key.altKey || key.target.matches("#search, select")) return;
  if (key.key.startsWith("Arrow") && key.target.closest("header, #panel")) return; // they scroll the story or the details
  if (keys[key.key]) { keys[key.key](); key.preventDefault(); }
});
find("search").addEventListener("input", input => search(input.target.value));
find("search").addEventListener("keydown", key => {
  if (key.key === "Enter") { nextHit(); key.preventDefault(); } // else the browser scrolls back to the field
  if (key.key === "Escape") { key.target.value = ""; search(""); svg.focus(); }
});
for (const id of ["only-hits", "only-past", "only-essential", "with-messages"]) find(id).addEventListener("change", refreshAtSelection);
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
new ResizeObserver(refreshAtSelection).observe(chart);
addEventListener("hashchange", () => follow(location.hash));
addEventListener("message", message => { if (isFramed && message.source === parent) follow(String(message.data.hash)); });
document.addEventListener("click", click => {
  const step = /^#step=(\d+)$/.exec(click.target.closest("a")?.getAttribute("href") ?? "")?.[1];
  const opensElsewhere = click.ctrlKey || click.metaKey || click.shiftKey;
  if (step === undefined || opensElsewhere) return;
  click.preventDefault();
  if (click.detail < 2) jump(Number(step) - 1);
});
find("skip").addEventListener("click", () => { svg.focus({preventScroll: true}); bringIntoView(); });
addEventListener("beforeprint", () => paint(shown.length <= PRINT_MAX ? [0, shown.length] : undefined));
addEventListener("afterprint", () => paint());

history.scrollRestoration = "manual"; // After Back, the selection says what is in view.
find("times").open = innerHeight >= TIMES_LEAST_HEIGHT;
follow(location.hash);
