// A pool of PostgreSQL connections with the simple protocol, so that the example needs nothing from npm.
const net = require("net");

const url = new URL(process.env.DATABASE_URL);
const idle = [];

function framed(kind, body) {
  const size = Buffer.alloc(4);
  size.writeUInt32BE(body.length + 4);
  return Buffer.concat([Buffer.from(kind), size, Buffer.from(body)]);
}

function exchange(socket, message) {
  return new Promise((resolve, reject) => {
    let buffer = Buffer.alloc(0), error;
    const rows = [];
    socket.ref().on("error", reject).on("data", (data) => {
      buffer = Buffer.concat([buffer, data]);
      while (buffer.length >= 5 && buffer.length > buffer.readUInt32BE(1)) {
        const kind = String.fromCharCode(buffer[0]), body = buffer.subarray(5, 1 + buffer.readUInt32BE(1));
        buffer = buffer.subarray(5 + body.length);
        if (kind === "D") rows.push(body.subarray(6).toString()); // Queries select one column.
        if (kind === "E") error = new Error(body.toString());
        if (kind === "Z") {
          socket.removeAllListeners("data").removeAllListeners("error").unref();
          return error ? reject(error) : resolve(rows);
        }
      }
    });
    socket.write(message);
  });
}

async function connect() {
  const socket = net.connect(url.port, url.hostname);
  await exchange(socket, framed("", `\0\x03\0\0user\0${url.username}\0database\0${url.pathname.slice(1)}\0\0`));
  return socket;
}

async function query(sql) {
  const socket = idle.pop() || (await connect());
  try {
    return await exchange(socket, framed("Q", `${sql}\0`));
  } finally {
    idle.push(socket);
  }
}

module.exports = { query };
