// Loaded into every Node process of `demi races`, through NODE_OPTIONS. It patches only Node's own modules,
// which test runners share with the code under test. sources.py is the other side.
"use strict";

const asyncHooks = require("async_hooks");
const fs = require("fs");
const http = require("http");
const https = require("https");
const net = require("net");
const path = require("path");
const tls = require("tls");
const { fileURLToPath } = require("url");

const { appendFileSync, existsSync, readFileSync, statSync } = fs; // Tests may mock the module.
const settings = JSON.parse(process.env.DEMI_PRELOAD || "null");
const FRAMES_MAX = 6;
const CAUSES_MAX = 60;
const LONG_TIMER_MS = 1000;

/** Return a number that grows whenever racing begins or ends, and is odd during it. */
function epoch() {
  try {
    return statSync(settings.state).size;
  } catch {
    return 0;
  }
}

const isRacing = () => epoch() % 2 === 1;

// ---- requests

const isLoopback = (host) => /^(localhost|127\.[\d.]+|0\.0\.0\.0|\[?::1?\]?)$/.test(host);

function redirectRequests() {
  const proxy = process.env.DEMI_HTTP_PROXY;
  const proxyPort = Number(new URL(proxy).port);
  // Some clients obey these variables above the layer at which tests mock their requests.
  for (const name of ["HTTP_PROXY", "http_proxy"]) if (process.env[name] === proxy) delete process.env[name];
  const plainConnect = net.connect;

  /** Return a connection to the proxy in place of one with these options, or null to leave it alone. */
  function viaProxy(options, isSecure) {
    if (!options || typeof options !== "object" || options.socketPath || options.socket || !options.port) return null;
    const host = options.host || options.hostname || "localhost";
    const isLeftAlone = isLoopback(host)
      ? settings.routed || isSecure || Number(options.port) === proxyPort
      : settings.open && !isRacing();
    if (isLeftAlone) return null;
    const socket = plainConnect({ host: "127.0.0.1", port: proxyPort });
    socket.write(`DEMI ${host} ${options.port}\n`);
    if (isSecure) {
      Object.assign(socket, { encrypted: true, authorized: true, alpnProtocol: false });
      socket.once("connect", () => socket.emit("secureConnect"));
    }
    return socket;
  }

  function patch(owner, name, isSecure, applies) {
    const real = owner[name];
    owner[name] = function (...values) {
      return (applies() && viaProxy(values[0], isSecure)) || real.apply(this, values);
    };
  }

  // `fetch` has no agent, and database drivers call the same two functions.
  const isFetch = () => /undici/.test(capture(4).stack);
  patch(http.Agent.prototype, "createConnection", false, () => true);
  patch(https.Agent.prototype, "createConnection", true, () => true);
  patch(net, "connect", false, isFetch);
  patch(tls, "connect", true, isFetch);
}

// ---- timers

/** Keep the time that racing takes from the timeouts of tests, and keep periodic jobs out of the races. */
function suspendTimers() {
  function patch(name, shortest, wrap) {
    const real = globalThis[name];
    function patched(callback, delay, ...values) {
      const since = typeof callback === "function" && delay >= shortest ? epoch() : 1;
      if (since % 2 === 1) return real(callback, delay, ...values); // A racing request needs its own timers.
      const timer = real(wrap(callback, since, () => timer), delay, ...values);
      return timer;
    }
    globalThis[name] = Object.defineProperties(patched, Object.getOwnPropertyDescriptors(real));
  }

  patch("setTimeout", LONG_TIMER_MS, (callback, since, timer) => function (...values) {
    const now = epoch();
    if (now === since && now % 2 === 0) return callback.apply(this, values);
    since = now;
    timer().refresh();
  });
  patch("setInterval", LONG_TIMER_MS / 10, (callback) => function (...values) {
    if (!isRacing()) callback.apply(this, values);
  });
}

// ---- source lines

/** Return an object whose `stack` is the present one. It is formatted, with source maps, when it is read. */
function capture(depth) {
  const holder = {};
  const limit = Error.stackTraceLimit;
  Error.stackTraceLimit = depth;
  Error.captureStackTrace(holder, capture);
  Error.stackTraceLimit = limit;
  return holder;
}

/** Return whether a position is one in code that a coverage tool such as nyc has rewritten without a map. */
function isRewritten(source, line, column) {
  if (!globalThis.__coverage__?.[source] || !existsSync(source)) return false;
  return column > (readFileSync(source, "utf8").split("\n")[line - 1] ?? "").length;
}

/** Return the frames of the project's own code, as `file:line function`. Line 0 is unknown. */
function ownFrames(holder) {
  const frames = [];
  for (const line of String(holder.stack).split("\n")) {
    const found = /^\s*at (?:async )?(?:(?:new )?(\S+).*? \()?((?:file:\/\/)?\/.*?):(\d+):(\d+)\)?$/.exec(line);
    if (!found || found[2] === __filename) continue;
    const source = found[2].startsWith("file:") ? fileURLToPath(found[2]) : found[2];
    const file = path.relative(settings.root, source);
    if (file.split(path.sep).includes("node_modules")) continue;
    const number = isRewritten(source, Number(found[3]), Number(found[4])) ? 0 : found[3];
    frames.push(`${file}:${number} ${(found[1] || "<anonymous>").split(".").pop()}`);
  }
  return frames.slice(0, FRAMES_MAX);
}

/**
 * Tell demi which lines have caused each write to a database. A pool writes from a callback of its own, so
 * during racing each asynchronous resource remembers the stack that has created it, and its cause in turn.
 */
function reportSources() {
  const causes = new WeakMap();
  let isTracing = false;
  const here = () => ({ holder: capture(30), parent: causes.get(asyncHooks.executionAsyncResource()) });
  const hook = asyncHooks.createHook({ init: (id, type, trigger, resource) => void causes.set(resource, here()) });

  function follow() {
    isTracing = isRacing() && existsSync(settings.wanted);
    if (isTracing) hook.enable();
    else hook.disable();
    return isTracing;
  }

  const emit = http.Server.prototype.emit;
  http.Server.prototype.emit = function (name, ...values) {
    if (name === "request") follow();
    return emit.call(this, name, ...values);
  };

  const write = net.Socket.prototype.write;
  net.Socket.prototype.write = function (...values) {
    if (isTracing && settings.ports.includes(this.remotePort) && follow()) {
      let frames = [];
      for (let cause = here(), left = CAUSES_MAX; cause && left && !frames.length; cause = cause.parent, left--) {
        frames = cause.frames ??= ownFrames(cause.holder);
      }
      appendFileSync(settings.calls, JSON.stringify([this.localPort, frames]) + "\n");
    }
    return write.apply(this, values);
  };
}

if (settings) {
  redirectRequests();
  suspendTimers();
  reportSources();
}
