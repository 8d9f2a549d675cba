const fs = require("fs");
const http = require("http");
const { query } = require("./database");

let visits = 0, lock = Promise.resolve(), mailed = 0;

const routes = {
  async withdraw() {
    const [balance] = await query("SELECT balance FROM wallets WHERE id = 1");
    await query(`UPDATE wallets SET balance = ${balance - 10} WHERE id = 1`);
  },
  async deposit() {
    await query("UPDATE savings SET amount = amount + 10");
  },
  async register() {
    if ((await query("SELECT 1 FROM members WHERE name = 'ann'")).length) return 409;
    await query("INSERT INTO members VALUES ('ann')");
  },
  async charge() {
    if ((await query("SELECT paid FROM orders"))[0] === "t") return 200;
    await fetch("https://payments.invalid/charges", { method: "POST", body: '{"amount": 5}' });
    await query("UPDATE orders SET paid = true");
  },
  // A mutex makes this right for one process, in which the second request waits without any statement.
  locked() {
    return (lock = lock.then(async () => {
      const [amount] = await query("SELECT amount FROM savings");
      await query(`UPDATE savings SET amount = ${Number(amount) + 1}`);
    }));
  },
  async folder() {
    if (fs.existsSync("uploads")) return 409;
    fs.mkdirSync("uploads");
    await query("INSERT INTO members VALUES ('uploader')");
  },
  async cached() {
    await query(`UPDATE savings SET amount = ${++visits}`);
  },
  async alter() {
    await query("BEGIN");
    await query("ALTER TABLE orders ADD COLUMN IF NOT EXISTS note text");
    await query("UPDATE orders SET note = 'gift'");
    await query("COMMIT");
  },
  async mail() {
    mailed++;
    await query("UPDATE orders SET paid = false");
  },
};

const server = http.createServer(async (request, response) => {
  const status = await routes[request.url.slice(1)]().catch(() => 500);
  response.writeHead(status || 200, { "content-type": "application/json" }).end("{}");
});

module.exports = { server, mailed: () => mailed };
