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

let newest = -1;

function told(news) {
  if (newest < 0) newest = news.newest;
  const more = news.newest - newest, place = find("news");
  if (more > 0) {
    place.replaceChildren();
    const link = put(place, "a", `${more} new finding${more === 1 ? "" : "s"}`);
    link.href = "/";
  }
  const live = find("live");
  if (!live) return;
  hunts(live, news.hunts, news.started);
  const shownState = one => document.querySelector(`[data-hunt="${one.number}"]`)?.dataset.state;
  const now = news.hunts.map(hunt => hunt.pid).join();
  if (news.started.some(one => shownState(one) !== one.state) || (running ?? now) !== now) renewEnded();
  running = now;
}

let running; // the processes of the searches at the last news

/** Shows what the searches that have ended have printed and stored. The form keeps what is being typed. */
async function renewEnded() {
  const text = await (await fetch(location.pathname)).text();
  find("ended").replaceWith(new DOMParser().parseFromString(text, "text/html").getElementById("ended"));
}

function hunts(live, running, started) {
  live.replaceChildren();
  const loading = started.filter(one => one.state === "running" && !running.some(hunt => hunt.pid === one.pid));
  for (const one of loading) put(live, "p", `Process ${one.pid} is loading its target.`);
  if (!running.length && !loading.length) put(live, "p", "No search is running in this project.");
  for (const hunt of running) {
    const part = put(live, "article"), {counts, points} = hunt;
    put(part, "h3", hunt.title);
    const rate = hunt.seconds ? (counts.runs ?? counts.executions ?? 0) / hunt.seconds : 0;
    const left = hunt.left >= 0 ? `, about ${clock(hunt.left)} of searching left` : "";
    put(part, "p", `${hunt.phase}; running for ${clock(hunt.seconds)}${left}; process ${hunt.pid}`);
    const line = put(part, "p");
    put(line, "span", `${counted(counts.runs ?? counts.executions ?? 0)} runs`, "curve runs");
    line.append(`, ${counted(rate)} a second`);
    if (counts.states) {
      line.append("; ");
      put(line, "span", `${counted(counts.states)} states`, "curve new");
      line.append(`, the last new one ${clock(hunt.seconds - hunt.newest)} ago`);
    }
    curves(part, points);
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
  if (news) news.onmessage = message => told(JSON.parse(message.data));
}

document.addEventListener("visibilitychange", listen);
listen();

// ---- what else could happen

const question = find("instead");

async function ask(event) {
  const step = find("step").value;
  const words = new URLSearchParams({run: question.dataset.run, step, event});
  find("answer").textContent = event ? `running with ${event} …` : "asking the target …";
  const answer = await fetch("/instead", {method: "POST", body: words}).then(reply => reply.json()).catch(
    () => ({events: [], text: "demi serve gives no answer; start it again, and reload this page."}));
  if (answer.compare) { location.href = answer.compare; return; }
  find("answer").textContent = answer.text;
  const list = find("events");
  list.replaceChildren();
  for (const one of answer.events) {
    const button = put(put(list, "li"), "button", one);
    button.type = "button";
    button.onclick = () => { find("step").value = step; ask(one); };
  }
}

if (question) {
  question.addEventListener("submit", submit => { submit.preventDefault(); ask(""); });
  addEventListener("message", message => { // the selected event of the run above
    if (message.source === find("run").contentWindow && message.data.step > 0) find("step").value = Number(message.data.step);
  });
}
