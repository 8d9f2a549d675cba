// Runs the tests that the arguments name, each with a timeout as test runners have it.
const assert = require("assert");
const http = require("http");
const { server, mailed } = require("./app");
const { query } = require("./database");

const url = (name) => `http://localhost:${server.address().port}/${name}`;
const post = async (name) => assert.equal((await fetch(url(name), { method: "POST" })).status, 200);
const value = async (sql) => (await query(sql))[0];

const tests = {
  async withdraw() {
    await post("withdraw");
    assert.equal(await value("SELECT balance FROM wallets"), "90");
  },
  async register() {
    const response = await new Promise((resolve) => http.request(url("register"), { method: "POST" }, resolve).end());
    assert.equal(response.resume().statusCode, 200);
  },
  async cached() {
    await post("cached");
    assert.equal(await value("SELECT amount FROM savings"), "1");
  },
  async mail() {
    await post("mail");
    assert.equal(mailed(), 1);
  },
  async wrapped() {
    await query("BEGIN");
    await post("deposit");
    await query("ROLLBACK");
  },
  async failing() {
    await post("deposit");
    assert.fail("this test fails by itself");
  },
  async silent() {},
  async forever() {
    await post("withdraw");
    console.log("waiting");
    await new Promise(() => {});
  },
};

server.listen(0, async () => {
  await query(`
    DROP TABLE IF EXISTS wallets, savings, members, orders;
    CREATE TABLE wallets AS SELECT 1 AS id, 100 AS balance; CREATE TABLE savings AS SELECT 0 AS amount;
    CREATE TABLE members (name text PRIMARY KEY); CREATE TABLE orders AS SELECT false AS paid`);
  for (const name of process.argv.slice(2)) {
    const timeout = setTimeout(() => assert.fail(`${name} has timed out`), 120000);
    await (tests[name] || post)(name);
    clearTimeout(timeout);
  }
  console.log("all tests have passed");
  process.exit(0);
});
