// An ordinary test, which knows nothing of demi. It needs DATABASE_URL.
const assert = require("assert");
const app = require("./app");
const { query } = require("./database");

app.listen(0, "localhost", async () => {
  await query("DROP TABLE IF EXISTS wallets; CREATE TABLE wallets AS SELECT 1 AS id, 100 AS balance");
  await fetch(`http://localhost:${app.address().port}/withdraw`, { method: "POST" });
  assert.deepEqual(await query("SELECT balance FROM wallets"), ["90"]);
  console.log("1 test has passed");
  process.exit(0);
});
