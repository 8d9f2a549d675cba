"use strict";
// What changes while a page is open: the hunts that run, new findings, and the question what else could happen.
// Everything that is received is put in as text, never as markup.

const find = id => document.getElementById(id);

function put(parent, tag, text, kind) {
  const made = document.createElement(tag);
  if (text !== undefined) made.textContent = text;
  if (kind) made.className = kind;
  parent.appendChild(made);
  return made;
}

const counted = number => Math.round(number).toLocaleString("en").replaceAll(",", " ");
const clock = seconds => `${Math.floor(seconds / 60)}:${String(Math.floor(seconds % 60)).padStart(2, "0")}`;

// ---- hunts and findings

let newestAtLoad; // the number of the newest finding when the page was opened
let running; // the processes of the searches at the last news

function told(news) {
  newestAtLoad ??= news.newest[0] ?? 0;
  const more = news.newest.filter(number => number > newestAtLoad).length, place = find("news");
  const text = more ? `${more} new finding${more === 1 ? "" : "s"}` : "";
  if (!more) place.replaceChildren();
  else if (place.textContent !== text) Object.assign(place.firstChild ?? put(place, "a"), {href: "/", textContent: text});
  const live = find("live");
  if (!live) return;
  hunts(live, news.hunts, news.started);
  const shownState = one => document.querySelector(`[data-hunt="${one.number}"]`)?.dataset.state;
  const now = news.hunts.map(hunt => hunt.pid).join();
  if (news.started.some(one => shownState(one) !== one.state) || (running ?? now) !== now) renewEnded();
  running = now;
}

/** Takes back all that the page says about running searches, which it can no longer know. */
function tellLoss() {
  find("lost").hidden = false;
  running = "unknown";
  find("live")?.replaceChildren("Without a connection, this page cannot tell which searches are running.");
  for (const search of document.querySelectorAll("[data-state=running]")) {
    search.dataset.state = search.querySelector(".state").textContent = "unknown";
    search.querySelector("form").remove();
  }
}

const parse = text => new DOMParser().parseFromString(text, "text/html");
let renewals = 0;

/** Shows what the searches have printed and stored. The focus stays, or else moves to the heading of its search. */
async function renewEnded() {
  const renewal = ++renewals, text = await fetch(location.pathname).then(reply => reply.text(), () => "");
  const ended = parse(text).getElementById("ended"), focused = document.activeElement;
  if (!ended || renewal !== renewals) return;
  const places = find("ended").contains(focused) ? [focused.id, focused.closest("article")?.querySelector("h3").id] : [];
  const scrolled = [...find("ended").querySelectorAll("pre")].map(output => [output.id, output.scrollTop]);
  find("ended").replaceWith(ended);
  for (const [id, top] of scrolled) find(id)?.scrollTo(0, top);
  places.map(find).find(Boolean)?.focus({preventScroll: true});
}

function hunts(live, running, started) {
  live.replaceChildren();
  const silent = started.filter(one => one.state === "running" && !running.some(hunt => hunt.pid === one.pid));
  for (const one of silent) put(live, "p", `Process ${one.pid} is running, and reports no progress.`);
  if (!running.length && !silent.length) put(live, "p", "No search reports that it is running in this project.");
  for (const hunt of running) {
    const part = put(live, "article");
    put(part, "h3", hunt.title);
    const left = hunt.left >= 1 ? `, about ${clock(hunt.left)} of searching left` : "";
    put(part, "p", `${hunt.phase}; running for ${clock(hunt.seconds)}${left}; process ${hunt.pid}`);
    const line = put(part, "p");
    put(line, "span", hunt.runs ? `${counted(hunt.runs)} run${hunt.runs === 1 ? "" : "s"}` : "No run has ended yet", "curve runs");
    if (hunt.pace) line.append(`, ${hunt.pace}`);
    if (hunt.states) {
      line.append("; ");
      put(line, "span", `${counted(hunt.states)} states`, "curve new");
      line.append(`, the last new one ${clock(hunt.seconds - hunt.newest)} ago`);
    }
    curves(part, hunt.points);
    for (const one of hunt.violations) put(part, "p", one, "violation");
  }
}

/** Runs and states over time, each as high as its last value. */
function curves(parent, points) {
  if (points.length < 2) return;
  const picture = document.createElementNS("http://www.w3.org/2000/svg", "svg"), end = points.at(-1);
  picture.setAttribute("viewBox", "0 0 100 100");
  picture.setAttribute("preserveAspectRatio", "none");
  picture.setAttribute("aria-hidden", "true"); // the numbers are in the text
  for (const [at, kind] of [[1, "runs"], [2, "states"]]) {
    if (!end[at]) continue;
    const curve = document.createElementNS(picture.namespaceURI, "polyline");
    curve.setAttribute("class", kind);
    curve.setAttribute("points", points.map(one => `${(100 * one[0]) / end[0]},${98 - (94 * one[at]) / end[at]}`).join(" "));
    picture.appendChild(curve);
  }
  parent.appendChild(picture);
}

/** Pages that nobody sees hear no news: a browser has six connections to a site, for all its pages together. */
let news;
function listen() {
  news?.close();
  news = document.hidden ? undefined : new EventSource("/news");
  if (!news) return;
  news.onmessage = message => { find("lost").hidden = true; told(JSON.parse(message.data)); };
  news.onerror = tellLoss;
}

document.addEventListener("visibilitychange", listen);
addEventListener("pagehide", () => news?.close());
addEventListener("pageshow", listen);

// ---- forms: what was typed stays until it is saved, also after a refusal, Back or a reload

const NO_ANSWER = "demi serve gives no answer; start it again, and reload this page.";
const draftKey = form => `draft of ${form.id} in ${document.title}`;
const valueOf = field => field.type === "checkbox" ? field.checked : field.value;

/** Only edited fields are in a draft, so that the others show what is stored. */
function keepDraft(form) {
  const draft = JSON.parse(sessionStorage.getItem(draftKey(form))) ?? {};
  for (const [name, value] of Object.entries(draft)) {
    const field = form.elements[name];
    if (field) field[field.type === "checkbox" ? "checked" : "value"] = value;
  }
  form.addEventListener("input", ({target}) => {
    const edited = {...JSON.parse(sessionStorage.getItem(draftKey(form))), [target.name]: valueOf(target)};
    sessionStorage.setItem(draftKey(form), JSON.stringify(edited));
  });
}

/** Posts a form without leaving the page, and shows a refusal below it. */
async function post(form) {
  const refusal = form.querySelector(".refusal"), body = new URLSearchParams(new FormData(form));
  form.setAttribute("aria-busy", "true");
  const reply = await fetch(form.action, {method: "POST", body, redirect: "manual"}).catch(() => null);
  const isAccepted = reply?.type === "opaqueredirect";
  if (isAccepted && form.id === "annotate") { // It stays busy, since the page is being replaced.
    sessionStorage.removeItem(draftKey(form));
    sessionStorage.setItem("focus", "save");
    return location.reload();
  }
  refusal.replaceChildren();
  if (isAccepted) await renewEnded();
  else {
    const text = reply ? await reply.text() : NO_ANSWER, problem = [...parse(text).querySelectorAll("#problem p")];
    for (const line of problem.length ? problem.map(one => one.textContent) : [text]) put(refusal, "p", line, "violation");
    refusal.scrollIntoView({block: "nearest"});
  }
  form.removeAttribute("aria-busy");
}

document.querySelectorAll("form[data-draft]").forEach(keepDraft);
document.addEventListener("click", click => { // The second click of a double one would repeat the action.
  if (click.detail > 1 && click.target.closest("button")) { click.preventDefault(); click.stopPropagation(); }
}, true);
document.addEventListener("submit", submit => {
  const form = submit.target;
  if (form.method !== "post") return;
  submit.preventDefault();
  if (!form.hasAttribute("aria-busy")) post(form);
});
find(sessionStorage.getItem("focus"))?.focus();
sessionStorage.removeItem("focus");

// ---- the run in the frame: this page has its selection in the address and in the history

const frame = find("run");
const showStep = () => frame.contentWindow.postMessage({hash: location.hash}, "*");
const namesStep = () => location.hash.startsWith("#step=");

function followRun({step, hash, isJump, isShown}) {
  const isByReader = typeof hash === "string" && /^(#step=\d+)?$/.test(hash);
  if (isByReader) history[isJump ? "pushState" : "replaceState"](history.state, "", hash || location.pathname + location.search);
  if (isByReader || isShown) frame.scrollIntoView({block: "nearest"});
  // A step that was typed stays, until the reader selects another one.
  if (!question || !(step > 0) || (!isByReader && history.state?.step !== undefined)) return;
  find("step").value = Number(step);
  if (isByReader) showAnswer({});
}

if (frame) {
  addEventListener("message", message => { if (message.source === frame.contentWindow) followRun(message.data); });
  addEventListener("hashchange", () => { showAnswer(history.state ?? {}); if (namesStep() || !location.hash) showStep(); });
  addEventListener("load", () => { if (namesStep()) showStep(); });
}

// ---- what else could happen

const question = find("instead");

/** Shows a question with its answer, and keeps both in the history, so that Back and a reload return to them. */
function showAnswer({step, text, events}) {
  if (!question) return;
  history.replaceState({step, text, events}, "");
  if (step !== undefined && find("step").value !== step) find("step").value = step;
  find("answer").textContent = text ?? "";
  const list = find("events");
  list.replaceChildren();
  for (const one of events ?? []) {
    const button = put(put(list, "li"), "button", one);
    button.type = "button";
    button.onclick = () => ask(step, one);
  }
}

async function ask(step, event) {
  if (question.hasAttribute("aria-busy")) return;
  question.setAttribute("aria-busy", "true");
  const words = new URLSearchParams({run: question.dataset.run, step, event});
  find("answer").textContent = event ? `running with ${event} …` : "asking the target …";
  const answer = await fetch("/instead", {method: "POST", body: words}).then(reply => reply.json()).catch(
    () => ({events: [], text: NO_ANSWER}));
  question.removeAttribute("aria-busy");
  const isTypedOver = find("step").value !== step && !answer.compare;
  if (!isTypedOver) showAnswer({step, ...answer}); else find("answer").textContent = "";
  if (answer.compare) location.href = answer.compare;
}

if (question) {
  showAnswer(history.state ?? {});
  find("step").addEventListener("input", () => showAnswer({step: find("step").value}));
  question.addEventListener("submit", submit => { submit.preventDefault(); ask(find("step").value, ""); });
}
