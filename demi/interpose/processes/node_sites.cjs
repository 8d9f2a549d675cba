// Loaded into a Node script, to note where it awaits, where its timers were set, and where it writes.
//
// The notes go into one buffer, which demi reads from outside while the process is stopped. So keeping them
// takes no system call, and a run is the same whether or not they are read. node_sites.py has the layout.
"use strict";
const MAX_SITES = 4096, HEADER_WORDS = 8, TEXT_BYTES = 1 << 20, MAX_FRAMES = 16;
const LENGTH = 4, LAST_WRITE = 5, PENDING = HEADER_WORDS, EXPIRED = HEADER_WORDS + MAX_SITES;
const TEXT = 4 * (EXPIRED + MAX_SITES);
const bytes = Buffer.alloc(TEXT + TEXT_BYTES);
const words = new Int32Array(bytes.buffer, bytes.byteOffset, TEXT / 4);
// The marker is written backwards here, so that this source text is not taken for the buffer.
[..."!setis-edon-imed"].reverse().forEach((letter, index) => (bytes[index] = letter.charCodeAt(0)));

const stacks = [[]], numbers = new Map([["[]", 0]]);
const isOwn = ([file]) => !file.includes("/node_modules/");

function numberOf(stack) {
  const key = JSON.stringify(stack);
  if (!numbers.has(key)) {
    if (stacks.length === MAX_SITES || words[LENGTH] + 3 * key.length >= TEXT_BYTES) return 0;
    words[LENGTH] += bytes.write(key + "\n", TEXT + words[LENGTH]);
    numbers.set(key, stacks.push(stack) - 1);
  }
  return numbers.get(key);
}

function here() {
  const { prepareStackTrace, stackTraceLimit } = Error, holder = {};
  try {
    Object.assign(Error, { prepareStackTrace: (_, frames) => frames, stackTraceLimit: MAX_FRAMES });
    Error.captureStackTrace(holder, here);
    return holder.stack
      .map((frame) => [
        (frame.getFileName() || "").replace(/^file:\/\//, ""),
        frame.getLineNumber(),
        frame.getFunctionName() || "",
      ])
      .filter(([file, line]) => line && file.startsWith("/") && file !== __filename);
  } catch {
    return [];
  } finally {
    Object.assign(Error, { prepareStackTrace, stackTraceLimit });
  }
}

const origins = new WeakMap(), awaits = new WeakMap();
require("v8").promiseHooks?.createHook({
  init(promise, parent) {
    const stack = here(), inner = origins.get(parent) || [];
    origins.set(promise, stack);
    if (!parent || !stack.length) return;
    // The library's line that made the awaited promise says what is waited for.
    const library = isOwn(stack[0]) && inner.length && !isOwn(inner[0]) ? inner.slice(0, 2) : [];
    const number = numberOf([...library.filter((frame) => !isOwn(frame)), ...stack]);
    awaits.set(promise, number);
    words[PENDING + number]++;
  },
  settled(promise) {
    if (awaits.has(promise)) words[PENDING + awaits.get(promise)]--;
    awaits.delete(promise);
  },
});

globalThis.setTimeout = new Proxy(setTimeout, {
  apply(plain, self, [callback, ...rest]) {
    if (typeof callback !== "function") return plain(callback, ...rest);
    const number = numberOf(here());
    return plain(function (...values) {
      words[EXPIRED + number]++;
      return callback.apply(this, values);
    }, ...rest);
  },
});

const { Socket } = require("net"), write = Socket.prototype.write;
Socket.prototype.write = function (...values) {
  words[LAST_WRITE] = numberOf(here());
  return write.apply(this, values);
};

// Node exits with 13 when nothing is left that could settle a module's `await`. Its memory is gone by the
// time that demi learns of it, so the place is printed.
function reportAwaits() {
  if (process.exitCode !== 13) return;
  const name = ([file, line]) => `${file.split("/node_modules/").pop().replace(process.cwd() + "/", "")}:${line}`;
  const waiting = stacks.filter((stack, number) => words[PENDING + number] > 0 && stack.some(isOwn));
  for (const stack of waiting.slice(-2)) {
    const frames = stack.slice(0, stack.findIndex(isOwn) + 1);
    require("fs").writeSync(2, `an await never ends, at ${frames.map(name).join(" from ")}\n`);
  }
}
process.once("beforeExit", () => process.on("exit", reportAwaits)); // after the listener that sets the 13
