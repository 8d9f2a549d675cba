// A wallet that loses a withdrawal when two arrive together.
const http = require("http");
const { query } = require("./database");

async function withdraw(request, response) {
  const [balance] = await query("SELECT balance FROM wallets WHERE id = 1");
  await query(`UPDATE wallets SET balance = ${balance - 10} WHERE id = 1`);
  response.end();
}

module.exports = http.createServer(withdraw);
