// The defect: two connections are taken to deliver in the order of their writes.
const assert = require("assert"), net = require("net");
const got = [], clients = [];
let accepted = 0;
const server = net.createServer((socket) => {
  socket.on("data", (data) => {
    got.push(String(data));
    if (got.length === 2) {
      assert.strictEqual(got.join(""), "12");
      process.exit(0);
    }
  });
  if (++accepted === 2) setTimeout(() => clients.forEach((one, i) => one.write(String(i + 1))), 20);
});
server.listen(7000, "127.0.0.1", () => [0, 1].map(() => clients.push(net.connect(7000, "127.0.0.1"))));
